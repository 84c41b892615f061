"""Runs nginx or Envoy with the manual's configuration, in front of three nodes."""

from collections.abc import Sequence
from pathlib import Path

from harness import KEY, Cluster, Processes, accepts, free_ports, wait_for

MANUAL = Path(__file__).parents[2] / "docs/operate/proxies.md"


class Proxy(Processes):
    """`name` is nginx or envoy. Only nginx also serves HTTP."""

    def __init__(self, folder: Path, name: str) -> None:
        self.grpc, self.http = free_ports(2)
        super().__init__(folder / f"proxy-{self.grpc}", name)

    def start(self, grpc_ports: Sequence[int], http_ports: Sequence[int], has_retries: bool = True) -> None:
        text = MANUAL.read_text().split("```nginx" if self.name == "nginx" else "```yaml")[1].split("```")[0]
        replacements = {
            "listen 50051": f"listen 127.0.0.1:{self.grpc}",
            "listen 8443": f"listen 127.0.0.1:{self.http}",
            "0.0.0.0, port_value: 50051": f"127.0.0.1, port_value: {self.grpc}",
            "STRICT_DNS": "STATIC",
        } | ({} if has_retries else {"num_retries: 2": "num_retries: 0"})
        for number, (grpc, http) in enumerate(zip(grpc_ports, http_ports, strict=True)):
            replacements[f"node-{number}.internal:50051"] = f"127.0.0.1:{grpc}"
            replacements[f"node-{number}.internal:8443"] = f"127.0.0.1:{http}"
            replacements[f"node-{number}.internal, port_value: 50051"] = f"127.0.0.1, port_value: {grpc}"
        for documented, local in replacements.items():
            text = text.replace(documented, local)
        assert ".internal" not in text and "0.0.0.0" not in text, text
        if self.name == "nginx":
            paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
            # A single process, so that killing it leaves none behind.
            text = f"daemon off; master_process off; pid pid; error_log stderr; events {{}} http {{ access_log off; {paths} {text} }}"
            file, flags = self.folder / "nginx.conf", ["-p", str(self.folder), "-e", "stderr"]
        else:
            file, flags = self.folder / "envoy.yaml", ["--concurrency", "1", "--disable-hot-restart"]
        file.write_text(text)
        self.spawn("proxy", [self.name, "-c", str(file), *flags])
        wait_for(f"{self.name} listens", lambda: accepts(self.grpc))


class ProxiedCluster(Cluster):
    """A cluster whose `clients` all lead to the proxy. Only commands for certain nodes go to those directly."""

    def __init__(self, folder: Path, binary: str, proxy: Proxy) -> None:
        super().__init__(folder, binary)
        self.proxy, self.direct = proxy, self.clients
        self.clients = [proxy.grpc for _ in self.numbers]
        self.environment["QUORATE_CLIENT_SHUTDOWN_DELAY_MS"] = "5000"

    def listeners(self, number: int) -> list[str]:
        others = [flag for flag in super().listeners(number) if not flag.startswith("--client-")]
        return [f"--client-listen=127.0.0.1:{self.direct[number]}", *others]

    def connection_flags(self, numbers: Sequence[int] = ()) -> list[str]:
        ports = [self.direct[number] for number in numbers] or [self.proxy.grpc]
        return ["--endpoint", ",".join(f"127.0.0.1:{port}" for port in ports), "--key", KEY]
