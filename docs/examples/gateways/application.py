"""The application behind the gate of `demo`, and tom, who reads a document until the gate closes.

It has no rules of its own: what reaches it was allowed, and it says to whom.
"""

import http.client
import http.server
import subprocess
import sys
import threading
import time


class Application(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        subject = self.headers.get("X-Quorate-Subject", "nobody")
        text = f"{self.path} for {subject}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass


def ask(connection, token):
    connection.request("GET", "/documents/plan", headers={"Authorization": f"Bearer {token}"})
    answer = connection.getresponse()
    answer.read()
    return answer.status


def revoke(token, command):
    seen, stop = [], threading.Event()

    def read():
        connection = http.client.HTTPConnection("127.0.0.1", 8080)
        while not stop.is_set():
            begin = time.monotonic()
            seen.append((begin, ask(connection, token)))

    reader = threading.Thread(target=read)
    reader.start()
    time.sleep(0.5)
    begin = time.monotonic()
    subprocess.run(command, check=True)
    answered = time.monotonic()
    time.sleep(0.5)
    stop.set()
    reader.join()
    allowed = [at for at, status in seen if status == 200]
    print(f"tom: {len(allowed)} requests allowed, {len(seen) - len(allowed)} refused")
    print(f"The gate closed {1000 * (allowed[-1] - begin):.0f} ms after the command began, which took "
          f"{1000 * (answered - begin):.0f} ms. Requests allowed after its end: {sum(at > answered for at in allowed)}")
    sys.exit(any(at > answered for at in allowed))


if sys.argv[1] == "--ask":
    status = ask(http.client.HTTPConnection("127.0.0.1", 8080), sys.argv[2])
    sys.exit(0 if status == 200 else f"nginx answers {status}")
elif sys.argv[1] == "--revoke":
    revoke(sys.argv[2], sys.argv[3:])
else:
    http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Application).serve_forever()
