"""HTTP clients for the two servers under comparison: `openfga run`, with its in-memory store, and Quorate's HTTP API.
`fresh()` gives each a new store.
"""

import atexit
import http.client
import json
import pathlib
import resource
import subprocess
import time

from answer import Refused

DEADLINE_SECONDS = 60
START_SECONDS = 20
MEMORY_BYTES = 16 << 30


class Wire:
    """An endpoint, with the ids that the requests of a case refer to."""

    def __init__(self, address, key=""):
        self.address, self.key = address, key
        self.connection = None
        self.store = ""
        self.models = []
        self.token = ""

    def fresh(self):
        self.drop()
        self.models, self.token = [], ""
        self.store = self.call("POST", "/stores", {"name": "differential"})["id"]

    def drop(self):
        """Leaves nothing on the server."""
        if self.store:
            self.call("DELETE", f"/stores/{self.store}")
        self.store = ""

    def end(self):
        self.drop()
        self._close()

    def call(self, verb, path, body=None):
        """The answer as JSON, or a list of them for a stream."""
        status, text = self._send(verb, path, None if body is None else json.dumps(body))
        if path.endswith("/streamed-list-objects"):
            lines = [json.loads(line) for line in text.splitlines() if line]
            failed = next((line.get("error", line) for line in lines if "result" not in line), None)
            if failed:
                raise Refused(status, failed["message"], str(failed["code"]))
            return [line["result"] for line in lines]
        answer = json.loads(text) if text else {}
        if status >= 300:
            raise Refused(status, answer.get("message", text), answer.get("code", ""))
        return answer

    def _send(self, verb, path, body):
        headers = {"Content-Type": "application/json"}
        if self.key:
            headers["Authorization"] = f"Bearer {self.key}"
        for is_last in (False, True):
            if self.connection is None:
                self.connection = http.client.HTTPConnection(self.address, timeout=DEADLINE_SECONDS)
            try:
                self.connection.request(verb, path, body, headers)
                answer = self.connection.getresponse()
                return answer.status, answer.read().decode()
            except TimeoutError:
                self._close()
                raise Refused(0, "no answer in time", "lost") from None
            except (http.client.HTTPException, ConnectionError):
                # A connection that was kept may have been closed meanwhile.
                self._close()
                if is_last:
                    raise Refused(0, "no answer", "lost") from None
        raise AssertionError("the second attempt returns or raises")

    def _close(self):
        if self.connection:
            self.connection.close()
        self.connection = None


# Where Quorate has no such limits: how deep a query may lead, and how much and for how long is listed. A list that takes too
# long ends silently there, as on a busy machine.
UNLIMITED = ["--resolve-node-limit", "200", "--listObjects-max-results", "0", "--listUsers-max-results", "0"]
UNLIMITED += ["--listObjects-deadline", "50s", "--listUsers-deadline", "50s", "--request-timeout", "50s"]


class Openfga(Wire):
    def __init__(self, binary, port):
        super().__init__(f"127.0.0.1:{port}")
        self.binary = binary
        self.command = [binary, "run", "--datastore-engine", "memory", "--playground-enabled=false", "--metrics-enabled=false"]
        self.command += UNLIMITED
        self.command += ["--log-level", "none", "--http-addr", self.address, "--grpc-addr", f"127.0.0.1:{port + 1}"]
        limit = lambda: resource.setrlimit(resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))  # noqa: E731
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self.process = subprocess.Popen(self.command, preexec_fn=limit, **quiet)
        atexit.register(self.stop)
        until = time.monotonic() + START_SECONDS
        while not self._is_ready():
            if self.process.poll() is not None or time.monotonic() > until:
                raise SystemExit(f"OpenFGA did not start: {' '.join(self.command)}")
            time.sleep(0.05)

    def _is_ready(self):
        try:
            return self.call("GET", "/healthz")["status"] == "SERVING"
        except Refused:
            return False

    def stop(self):
        if self.process.poll() is None:
            self.process.kill()
        self.process.wait()

    def version(self):
        """As its file is called: built from a module, it does not know its version."""
        return pathlib.Path(self.binary).name


class Quorate(Wire):
    """Its gateway."""
