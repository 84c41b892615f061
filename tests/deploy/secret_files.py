"""For rotation.py: CAs, a directory of secrets that changes like a volume of Kubernetes, and connections that can be broken."""

import itertools
import socket
import ssl
import threading
import time
from contextlib import suppress
from pathlib import Path

from harness import free_ports, wait_for
from tools import succeed

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


class Authority:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        folder.mkdir()
        succeed("openssl", "req", "-x509", *NEW_KEY, "-days", "900", "-subj", f"/CN={folder.name}", "-addext", "keyUsage=keyCertSign",
                "-keyout", f"{folder}/ca.key", "-out", f"{folder}/ca.pem")
        self.pem = (folder / "ca.pem").read_text()
        (folder / "ca.cnf").write_text(f"[own]\ndatabase={folder}/index\nserial={folder}/serial\ndefault_md=sha256\ncopy_extensions=copy\n"
                                       "x509_extensions=leaf\npolicy=names\n[names]\ncommonName=supplied\n[leaf]\nbasicConstraints=CA:FALSE\n")

    def issue(self, usage: str = "serverAuth,clientAuth", seconds: int = 90 * 86400) -> dict[str, str]:
        """The files of a certificate for this machine."""
        at = self.folder
        (at / "index").write_text("")
        succeed("openssl", "req", *NEW_KEY, "-subj", "/CN=test", "-addext", "subjectAltName=IP:127.0.0.1",
                "-addext", f"extendedKeyUsage={usage}", "-keyout", f"{at}/key", "-out", f"{at}/request")
        end = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + seconds))
        signed = succeed("openssl", "ca", "-batch", "-notext", "-rand_serial", "-config", f"{at}/ca.cnf", "-name", "own", "-enddate", end,
                         "-cert", f"{at}/ca.pem", "-keyfile", f"{at}/ca.key", "-outdir", str(at), "-in", f"{at}/request")
        return {"tls.crt": signed, "tls.key": (at / "key").read_text()}


class Volume:
    """Each file is a link through `..data`, and an update swaps that one link."""

    def __init__(self, folder: Path, files: dict[str, str]) -> None:
        self.folder, self.files, self.versions = folder, dict(files), itertools.count()
        self.update({})
        for name in files:
            (folder / name).symlink_to(f"..data/{name}")

    def update(self, changes: dict[str, str]) -> None:
        self.files |= changes
        version = self.folder / f"..{next(self.versions)}"
        version.mkdir(parents=True)
        for name, text in self.files.items():
            (version / name).write_text(text)
        (self.folder / "..new").symlink_to(version.name)
        (self.folder / "..new").replace(self.folder / "..data")

    def context(self, is_server: bool = False) -> ssl.SSLContext:
        version = (self.folder / "..data").resolve()
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(version / "ca.crt")
        context.load_cert_chain(version / "tls.crt", version / "tls.key")
        return context


class Handshakes:
    """Stands for any server with the certificate in `volume`: completes handshakes of TLS, and then hangs up."""

    def __init__(self, volume: Volume, verify_mode: ssl.VerifyMode = ssl.CERT_NONE) -> None:
        self.volume, self.verify_mode, [port] = volume, verify_mode, free_ports(1)
        self.address, self.listener = f"127.0.0.1:{port}", socket.create_server(("127.0.0.1", port))
        # The certificates of the server and of the client.
        self.completed: list[tuple[str, str | None]] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                plain = self.listener.accept()[0]
                own, context = (self.volume.folder / "tls.crt").read_text(), self.volume.context(is_server=True)
                context.verify_mode = self.verify_mode
                with suppress(OSError), context.wrap_socket(plain, server_side=True) as connection:
                    presented = connection.getpeercert(binary_form=True)
                    self.completed.append((own, ssl.DER_cert_to_PEM_cert(presented) if presented else None))

    def await_next(self, who: str, client_certificate: str | None = None) -> None:
        self.completed.clear()
        self.await_any(who, client_certificate)

    def await_any(self, who: str, client_certificate: str | None = None) -> None:
        expected = (self.volume.files["tls.crt"], client_certificate)
        wait_for(f"a handshake with {who}", lambda: expected in self.completed)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)


class Relay:
    """Passes the connections to its own port on to `target`."""

    def __init__(self, target: int) -> None:
        self.target, [self.port] = target, free_ports(1)
        self.listener = socket.create_server(("127.0.0.1", self.port))
        self.sockets: list[socket.socket] = []
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError), self.listener:
            while True:
                threading.Thread(target=self.connect, args=self.listener.accept()[:1], daemon=True).start()

    def connect(self, near: socket.socket) -> None:
        with suppress(OSError), near, socket.create_connection(("127.0.0.1", self.target)) as far:
            self.sockets += [near, far]
            back = threading.Thread(target=self.copy, args=(far, near), daemon=True)
            back.start()
            self.copy(near, far)
            back.join()

    @staticmethod
    def copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while received := source.recv(65536):
                sink.sendall(received)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def break_connections(self) -> None:
        for each in list(self.sockets):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
