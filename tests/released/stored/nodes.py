"""What all cases share: the archives of a release, and nodes that run on stored directories."""

import json
import subprocess
import tarfile
from collections.abc import Collection, Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from fnmatch import fnmatch
from pathlib import Path
from typing import Any

from harness.cluster import Cluster
from harness.processes import wait_for

# In seconds.
PATIENCE = 120
BASE_PORT = 18510
# The diagnostic logs of RocksDB, which no program reads. They name paths of the machine, and are larger than the data.
DIAGNOSTICS = ("LOG", "LOG.old.*")


def pack(archive: Path, home: Path, names: Iterable[str]) -> None:
    def without_machine(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        member.uid, member.gid, member.uname, member.gname, member.mtime = 0, 0, "", "", int(member.mtime)
        return None if any(fnmatch(Path(member.name).name, pattern) for pattern in DIAGNOSTICS) else member

    with tarfile.open(archive, "x:xz") as tar:
        for name in names:
            tar.add(home / name, name, filter=without_machine)


def assert_same(what: str, found: Collection[str], expected: Collection[str]) -> None:
    missing, surplus = sorted(set(expected) - set(found)), sorted(set(found) - set(expected))
    assert sorted(found) == sorted(expected), f"{what}: {len(found)} of {len(expected)}; lacks {missing[:5]}, has {surplus[:5]}"


@dataclass(frozen=True)
class Site:
    """Where a case runs: `home` is its empty directory, and `release` has the archives. `stack` ends its servers."""

    binary: str
    home: Path
    release: Path
    stack: ExitStack

    def write(self, name: str, text: str) -> str:
        (self.home / name).write_text(text)
        return str(self.home / name)

    def pack(self, archive: str, *names: str) -> None:
        pack(self.release / f"{archive}.tar.xz", self.home, names)

    def unpack(self, archive: str) -> None:
        subprocess.run(["tar", "-xf", self.release / f"{archive}.tar.xz", "-C", self.home], check=True)

    def offline(self, *words: str, status: int = 0) -> str:
        """The output of a command that needs no cluster."""
        ran = subprocess.run([self.binary, *words], cwd=self.home, capture_output=True, text=True, check=False)
        assert ran.returncode == status, f"{' '.join(words)}: exit code {ran.returncode}: {ran.stdout}{ran.stderr}"
        return ran.stdout

    def form_cluster(self, size: int) -> Nodes:
        (self.home / "data").mkdir()
        self.write("data/dev.json", json.dumps({"nodes": size, "base_port": BASE_PORT}))
        nodes = self.stack.enter_context(Nodes(self, size, BASE_PORT))
        nodes.form()
        return nodes

    def open_cluster(self) -> Nodes:
        """Starts all nodes of the unpacked directory `data`."""
        layout = json.loads((self.home / "data/dev.json").read_text())
        return self.start_nodes(layout["nodes"], layout["base_port"])

    def start_nodes(self, size: int = 1, base_port: int = BASE_PORT) -> Nodes:
        # Otherwise an outgoing connection could take the port of a node that is still starting.
        Path("/proc/sys/net/ipv4/ip_local_reserved_ports").write_text(f"{base_port}-{base_port + 199}")
        nodes = self.stack.enter_context(Nodes(self, size, base_port))
        for number in nodes.numbers:
            nodes.start(number)
        for number in nodes.numbers:
            nodes.await_listening(number)
        for number in nodes.numbers:
            nodes.await_ready(number)
        return nodes


class Nodes(Cluster):
    """A cluster with the directories and ports of `quorate dev --dir data`."""

    def __init__(self, site: Site, size: int, base_port: int) -> None:
        super().__init__(site.home, site.binary, size, ["--evaluation-wait-ms=10000", "--request-timeout-ms=30000"])
        self.site = site
        self.clients = [base_port + number for number in self.numbers]
        self.peers = [port + 100 for port in self.clients]

    def data(self, number: int) -> Path:
        return self.folder / "data" / f"node-{number + 1}"

    def attempt(self, number: int, *words: str) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *words, f"--timeout={PATIENCE}s", *self.connection_flags([number])]
        return subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False)

    def command(self, number: int, *words: str) -> str:
        return super().command(number, *words, f"--timeout={PATIENCE}s")

    def status(self) -> Any:
        """Fails if members at the same index have different hashes."""
        return json.loads(self.command(0, "cluster", "status", "--json"))

    def relationships(self, number: int, *flags: str) -> list[str]:
        return self.command(number, "relationship", "read", "--all", "--consistency=full", *flags).splitlines()

    def try_write(self, number: int, touch: Iterable[str] = (), delete: Iterable[str] = ()) -> bool:
        """One transaction on relationships such as `report:a#reader@user:ann`. Returns whether the node acknowledged it."""

        def reference(text: str) -> dict[str, str]:
            return dict(zip(("objectType", "objectId"), text.split(":"), strict=True))

        def update(operation: str, text: str) -> object:
            resource, relation, subject = text.replace("@", "#").split("#")
            relationship = {"resource": reference(resource), "relation": relation, "subject": {"object": reference(subject)}}
            return {"operation": f"OPERATION_{operation}", "relationship": relationship}

        updates = [*(update("TOUCH", text) for text in touch), *(update("DELETE", text) for text in delete)]
        status, answer = self.post(number, "/v1/relationships/write", {"updates": updates}, PATIENCE)
        # On a busy machine, the leader can change.
        assert status in (200, 503, 504, None), f"node {number + 1} refuses a write: {answer}"
        return status == 200

    def check_writes(self) -> None:
        """A grant and its revocation reach every node."""
        grant = ["report:written#reader@user:ann"]

        def check(answer: str) -> None:
            for number in self.numbers:
                ran = self.attempt(number, "permission", "check", "report:written", "read", "user:ann", "--consistency=full")
                assert ran.stdout.startswith(answer), f"node {number + 1} does not say {answer}: {ran.stdout}{ran.stderr}"

        wait_for("a grant is written", lambda: self.try_write(0, touch=grant), PATIENCE)
        check("allowed")
        wait_for("the grant is deleted", lambda: self.try_write(self.numbers[-1], delete=grant), PATIENCE)
        check("denied")

    def upgrade(self) -> None:
        """Raises the feature level to the highest, unless the cluster is there already."""

        def is_raised() -> bool:
            # A member that the leader has not heard yet blocks the upgrade.
            ran = self.attempt(0, "cluster", "upgrade")
            print(ran.stderr if ran.returncode else "", end="")
            members = [member["status"] for member in self.status()["members"]]
            return ran.returncode == 0 and all(it and it["feature_level"] == it["highest_feature_level"] for it in members)

        wait_for("every member has the highest feature level", is_raised, PATIENCE, 0.5)

    def check_all_records(self) -> None:
        """`backup verify` decodes every record, also those that no answer needs, and compares the indexes with each other."""
        self.command(0, "backup", "create", f"--to={self.folder}/verified")
        self.site.offline("backup", "verify", "verified")

    def stop_all(self) -> None:
        for number in self.numbers:
            assert self.stop(number) == 0, f"node {number + 1} did not stop in order"
