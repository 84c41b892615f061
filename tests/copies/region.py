"""One region: a cluster, an edge, and the calls to both."""

import base64
import json
import subprocess
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, call, free_ports, wait_for
from history import ENTRY_CHANGES, PAIRS, Pair, Relationship
from link import Link


def index_of(zookie: str) -> int:
    return int.from_bytes(base64.urlsafe_b64decode(zookie + "=")[11:19])


def with_index(zookie: str, index: int) -> str:
    """The zookie of the same cluster for another index. It ends with a CRC-32C."""
    body, crc = base64.urlsafe_b64decode(zookie + "=")[:11] + index.to_bytes(8), 0xFFFF_FFFF
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F6_3B78 if crc & 1 else 0)
    return base64.urlsafe_b64encode(body + (crc ^ 0xFFFF_FFFF).to_bytes(4)).decode().rstrip("=")


def reference(document: str, user: str) -> dict[str, object]:
    return {"resource": {"objectType": "doc", "objectId": document}, "subject": {"object": {"objectType": "user", "objectId": user}}}


class Region(Cluster):
    def __init__(self, folder: Path, binary: str, size: int, name: str, mutant: str) -> None:
        super().__init__(folder, binary, size, ["--evaluation-wait-ms=60000"], name)
        self.environment |= {"QUORATE_JOB_ENTRY_CHANGES": str(ENTRY_CHANGES)} | ({"QUORATE_MUTANT": mutant} if mutant else {})
        self.links = [Link(port) for port in self.clients]
        [self.edge] = free_ports(1)

    def end(self) -> None:
        super().end()
        for link in self.links:
            link.close()

    def command(self, number: int, *words: str) -> str:
        return super().command(number, *words, "--timeout=120s")

    def start_edge(self) -> None:
        (self.folder / "rules.toml").touch()
        line = f"edge run --rules rules.toml --permission doc#view --name {self.name} --listen 127.0.0.1:{self.edge}"
        self.spawn("edge", [self.binary, *line.split(), *self.connection_flags()], cwd=self.folder)

    def linked(self) -> str:
        """The addresses for a migration."""
        return ",".join(f"127.0.0.1:{link.port}" for link in self.links)

    def attempt(self, line: str, timeout: str = "60s") -> subprocess.CompletedProcess[str]:
        words = [self.binary, *line.split(), *self.connection_flags(), f"--timeout={timeout}"]
        return subprocess.run(words, env=self.environment, cwd=self.folder, input="", capture_output=True, text=True, check=False)

    def run(self, line: str) -> Any:
        ran = self.attempt(f"{line} --json")
        assert ran.returncode == 0, ran
        return json.loads(ran.stdout)

    def insist(self, path: str, body: object) -> Any:
        """Repeats a call until a node has answered it."""

        def answer() -> Any:
            for number in self.numbers:
                status, answered = self.post(number, path, body, 60)
                assert status != 400, answered
                if status == 200:
                    return answered
            return None

        return wait_for(f"{self.name} answers {path}", answer)

    def write(self, touched: frozenset[Relationship], deleted: frozenset[Relationship]) -> str:
        updates = [
            {"operation": operation, "relationship": reference(it.document, it.user) | {"relation": it.relation}}
            for operation, changed in [("OPERATION_TOUCH", touched), ("OPERATION_DELETE", deleted)]
            for it in sorted(changed)
        ]
        return str(self.insist("/v1/relationships/write", {"updates": updates})["writtenAt"]["token"])

    def newest(self) -> str:
        """A zookie of the newest state."""
        return str(self.insist("/v1/schema/read", {})["readAt"]["token"])

    def allowed(self, number: int, consistency: dict[str, object], timeout: float = 60) -> frozenset[Pair] | None:
        """All that a node allows in one state; `None` if it gives no answer, or not to every check."""
        items = [reference(*pair) | {"permission": "view"} for pair in PAIRS]
        status, answer = self.post(number, "/v1/permissions/checkbulk", {"consistency": consistency, "items": items}, timeout)
        if status != 200 or any("item" not in pair for pair in answer["pairs"]):
            return None
        decisions = (pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION" for pair in answer["pairs"])
        return frozenset(pair for pair, is_allowed in zip(PAIRS, decisions, strict=True) if is_allowed)

    def edge_allows(self, pair: Pair, zookie: str) -> bool | None:
        """`None` for an error."""
        query = {"subject": {"type": "user", "id": pair[1]}, "resource": {"type": "doc", "id": pair[0]}, "action": {"name": "view"}}
        status, answer = call(self.edge, "POST", "/access/v1/evaluation", query, 60, KEY, metadata={"quorate-zookie": zookie})
        return bool(answer["decision"]) if status == 200 else None
