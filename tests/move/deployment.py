"""Two clusters behind nginx, configured as in the manual; the stores in them; and the command that moves a store."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, Processes, accepts, call, free_ports, wait_for

MANUAL = Path(__file__).parents[2] / "docs/operate/scaling-out.md"
SCHEMAS = {
    "spicedb": "definition user {}\ndefinition vault {}\ndefinition doc {\n relation viewer: user\n}\n",
    "openfga": "model\n  schema 1.1\ntype user\ntype vault\ntype doc\n  relations\n    define viewer: [user]\n",
}


class Deployment(Processes):
    def __init__(self, one: Cluster, two: Cluster, nginx: str) -> None:
        super().__init__(one.folder, "deployment")
        self.one, self.two = one, two
        self.grpc, self.http = free_ports(2)
        text = MANUAL.read_text().split("```nginx")[1].split("```")[0]
        for cluster in one, two:
            for usual, ports in (50051, cluster.clients), (8443, cluster.gateways):
                servers = " ".join(f"server 127.0.0.1:{port};" for port in ports)
                text = text.replace(f"server {cluster.name}.internal:{usual};", servers)
        text = re.sub(r"listen (\d+)", lambda it: f"listen 127.0.0.1:{self.grpc if it[1] == '50051' else self.http}", text)
        paths = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
        text = f"daemon off; pid nginx.pid; error_log stderr notice; events {{}} http {{ access_log off; {paths} {text} }}"
        (self.folder / "routes").mkdir()
        (self.folder / "nginx.conf").write_text(text)
        self.spawn("nginx", [nginx, "-p", str(self.folder), "-c", "nginx.conf", "-e", "stderr"])
        wait_for("nginx listens", lambda: accepts(self.http))

    def end(self) -> None:
        # Its workers would survive SIGKILL.
        self.stop("nginx")
        super().end()

    def route(self, name: str, store_id: str, cluster: Cluster) -> None:
        def reloads() -> int:
            return self.log("nginx").read_text().count("gracefully shutting down")

        before = reloads()
        [script] = re.findall(r"^printf .*", MANUAL.read_text(), re.MULTILINE)
        variables = {"MOVED_STORE_NAME": name, "MOVED_STORE_ID": store_id}
        subprocess.run(["/bin/sh", "-c", script.replace("/etc/nginx", str(self.folder)), "sh", cluster.name], env=variables, check=True)
        self.processes["nginx"].send_signal(signal.SIGHUP)
        wait_for("the old worker takes no connections", lambda: reloads() > before)


class Store:
    """A new store in the first cluster, in which ann views the documents from 0 to `size` - 1. Empty without a size."""

    def __init__(self, deployment: Deployment, name: str, language: str, size: int | None) -> None:
        self.deployment, self.name, self.language, self.size = deployment, name, language, size or 0
        self.one, self.two = deployment.one, deployment.two
        if name != "default":
            self.run(self.one, f"store create {name} --language {language}")
        self.id: str = self.show(self.one)["id"]
        if size is None:
            return
        schema = "schema.fga" if language == "openfga" else "schema.zed"
        (deployment.folder / schema).write_text(SCHEMAS[language])
        self.run(self.one, f"schema write {schema}")
        grants = [f"doc:{number}#viewer@user:ann" for number in range(size)]
        grants += [f"doc:shared#viewer@user:{user}" for user in ["ann", "early", "during", "late"]]
        (deployment.folder / "grants.txt").write_text("\n".join(grants) + "\n")
        self.run(self.one, "relationship import grants.txt")

    def words(self, cluster: Cluster | None, line: str) -> list[str]:
        """A command for that cluster, or else for the proxy."""
        flags = cluster.connection_flags() if cluster else [f"--endpoint=127.0.0.1:{self.deployment.grpc}", f"--key={KEY}"]
        return [self.one.binary, *line.split(), *flags, *([] if "--all-stores" in line else [f"--store={self.name}"])]

    def attempt(self, cluster: Cluster | None, line: str) -> subprocess.CompletedProcess[str]:
        words, environment = self.words(cluster, line), self.deployment.environment
        return subprocess.run(words, env=environment, cwd=self.one.folder, input="", capture_output=True, text=True, check=False)

    def run(self, cluster: Cluster | None, line: str) -> str:
        ran = self.attempt(cluster, line)
        assert ran.returncode == 0, ran
        return ran.stdout

    def refuses(self, cluster: Cluster | None, line: str, reason: str) -> None:
        ran = self.attempt(cluster, line)
        assert ran.returncode != 0 and reason in ran.stderr, ran

    def show(self, cluster: Cluster) -> Any:
        return json.loads(self.run(cluster, "store show --json"))

    def move(self, flags: str = "") -> str:
        return f"store move {self.name} --to {self.two.connection_flags()[1]} {flags}"

    def route(self, cluster: Cluster) -> None:
        self.deployment.route(self.name, self.id, cluster)

    def start_edge(self, cluster: Cluster | None, name: str, flags: str = "") -> int:
        [port] = free_ports(1)
        (self.deployment.folder / "rules.toml").touch()
        line = f"edge run --rules rules.toml --permission doc#viewer --name {name} --listen 127.0.0.1:{port} {flags}"
        self.deployment.spawn(name, self.words(cluster, line), cwd=self.deployment.folder)
        wait_for("the edge allows", lambda: call(port, "GET", "/readyz")[0] == 200 and self.check(port, "shared"))
        return port

    def post(self, port: int, path: str, body: object, metadata: dict[str, str] | None = None) -> tuple[int | None, Any]:
        named = {} if path.startswith("/stores/") else {"quorate-store": self.name}
        return call(port, "POST", path, body, 60, KEY, metadata=named | (metadata or {}))

    def check(self, port: int, document: int | str, user: str = "ann") -> bool | None:
        """The decision of a node, an edge or the proxy; `None` for an error."""
        query = {"subject": {"type": "user", "id": user}, "resource": {"type": "doc", "id": str(document)}}
        status, answer = self.post(port, "/access/v1/evaluation", query | {"action": {"name": "viewer"}})
        return bool(answer["decision"]) if status == 200 else None

    def hand_over(self, port: int, document: int, metadata: dict[str, str] | None = None) -> int | None:
        """Takes a document from ann and gives it to bob, in one awaited write. Returns the HTTP status."""
        awaited = {"quorate-await": "required"} | (metadata or {})
        if self.language == "openfga":
            ann, bob = ([{"user": f"user:{user}", "relation": "viewer", "object": f"doc:{document}"}] for user in ["ann", "bob"])
            body = {"deletes": {"tuple_keys": ann, "on_missing": "ignore"}, "writes": {"tuple_keys": bob, "on_duplicate": "ignore"}}
            return self.post(port, f"/stores/{self.id}/write", body, awaited)[0]
        viewer = {"resource": {"objectType": "doc", "objectId": str(document)}, "relation": "viewer"}
        updates = [
            {"operation": operation, "relationship": viewer | {"subject": {"object": {"objectType": "user", "objectId": user}}}}
            for operation, user in [("OPERATION_DELETE", "ann"), ("OPERATION_TOUCH", "bob")]
        ]
        return self.post(port, "/v1/relationships/write", {"updates": updates}, awaited)[0]


def move(store: Store, kill_at: str = "", hooks: dict[str, Callable[[], object]] | None = None, mutant: str = "") -> int:
    """Runs the command, and calls each hook when its step begins. The route is switched here, while `--switch` waits."""
    switch = f'read switched && [ "$MOVED_STORE_NAME $MOVED_STORE_ID" = "{store.name} {store.id}" ]'
    words = [*store.words(store.one, store.move("--yes")), "--switch", switch]
    environment = store.deployment.environment | ({"QUORATE_MUTANT": mutant} if mutant else {})
    pipe = subprocess.PIPE
    with subprocess.Popen(words, env=environment, cwd=store.one.folder, stdin=pipe, stderr=pipe, text=True) as command:
        assert command.stdin and command.stderr
        for line in command.stderr:
            print(f"  {line}", end="", flush=True)
            if kill_at and line.startswith(kill_at):
                command.kill()
                break
            for step, hook in (hooks or {}).items():
                if line.startswith(step):
                    command.send_signal(signal.SIGSTOP)
                    try:
                        hook()
                    finally:
                        command.send_signal(signal.SIGCONT)
            if line.startswith("switching"):
                store.route(store.two)
                # A run that was overtaken has ended without starting its switch.
                with suppress(BrokenPipeError):
                    os.write(command.stdin.fileno(), b"\n")
    return command.returncode
