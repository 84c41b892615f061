"""The source and the target of a transfer: a node each, their stores, and what each state of a store allows."""

import http.client
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from harness import KEY, Cluster, call
from relationships import QUERIES, Query, State
from site_under_test import FULL, PATIENCE, Json, Violation, message, text


class Side(Cluster):
    def __init__(self, folder: Path, binary: str, name: str) -> None:
        super().__init__(folder, binary, 1, name=name)
        keys = dict.fromkeys(["QUORATE_KEY", "QUORATE_FROM_KEY", "QUORATE_TO_KEY"], KEY)
        self.environment |= keys | {"QUORATE_JOB_ENTRY_CHANGES": "3", "QUORATE_MAX_SILENCE": "off"}
        self.address = f"127.0.0.1:{self.clients[0]}"
        self.stores = 0

    def file(self, name: str, content: str) -> str:
        (self.folder / name).write_text(content)
        return str(self.folder / name)

    def new_store(self, schema: str) -> Store:
        self.stores += 1
        language = "openfga" if schema.startswith("model") else "spicedb"
        created = self.command(0, "store", "create", f"{self.name}-{self.stores}", f"--language={language}", "--json")
        store = Store(self, json.loads(created)["id"])
        store.write_schema(schema)
        return store

    def run(self, *words: str, mutant: str = "") -> subprocess.CompletedProcess[str]:
        environment = self.environment | ({"QUORATE_MUTANT": mutant} if mutant else {})
        command = [self.binary, *words, f"--endpoint={self.address}"]
        return subprocess.run(command, env=environment, cwd=self.folder, check=False, capture_output=True, text=True, timeout=PATIENCE)


@dataclass
class Store:
    side: Side
    id: str

    def post(self, path: str, body: Json) -> Json:
        named = {} if path.startswith("/stores/") else {"quorate-store": self.id}
        status, answer = call(self.side.gateways[0], "POST", path, body, PATIENCE, KEY, metadata=named)
        assert status in (200, 201), (path, status, answer)
        return answer

    def stream(self, path: str, *messages: Json) -> Iterator[Json]:
        with closing(http.client.HTTPConnection("127.0.0.1", self.side.gateways[0], timeout=PATIENCE)) as node:
            node.request("POST", path, "\n".join(map(json.dumps, messages)), {"Authorization": f"Bearer {KEY}", "quorate-store": self.id})
            yield from map(json.loads, node.getresponse())

    def command(self, *words: str) -> str:
        return self.side.command(0, *words, f"--store={self.id}")

    def write_schema(self, schema: str) -> None:
        self.command("schema", "write", self.side.file("model.fga" if schema.startswith("model") else "schema.zed", schema))

    def change(self, touched: State, deleted: State = frozenset()) -> str:
        """One atomic write. A relationship may be followed by the value for the caveat `level`. Returns the zookie."""

        def update(operation: str, line: str) -> Json:
            relationship, _, least = line.partition(" ")
            caveat = {"optionalCaveat": {"caveatName": "level", "context": {"least": int(least)}}} if least else {}
            return {"operation": operation, "relationship": message(relationship) | caveat}

        gone = {it.partition(" ")[0] for it in deleted} - {it.partition(" ")[0] for it in touched}
        updates = [update("OPERATION_TOUCH", it) for it in sorted(touched)] + [update("OPERATION_DELETE", it) for it in sorted(gone)]
        return str(self.post("/v1/relationships/write", {"updates": updates})["writtenAt"]["token"])

    def become(self, state: State) -> None:
        self.change(state, self.stored())

    def stored(self) -> State:
        def line(it: Json) -> str:
            return text(it) + (f" {int(it['optionalCaveat']['context']['least'])}" if it.get("optionalCaveat") else "")

        batches = self.stream("/v1/relationships/exportbulk", {"consistency": FULL})
        return frozenset(line(it) for batch in batches for it in batch["result"]["relationships"])

    def now(self) -> str:
        return self.change(frozenset())

    def allowed(self, zookie: str) -> set[Query]:
        items = [message(f"{resource}#{permission}@user:{person}") for resource, permission, person in QUERIES]
        for item in items:
            item["permission"] = item.pop("relation")
        body = {"items": items, "consistency": {"atExactSnapshot": {"token": zookie}}}
        status, answer = call(self.side.gateways[0], "POST", "/v1/permissions/checkbulk", body, PATIENCE, KEY, metadata={"quorate-store": self.id})
        # A job can make queries fail.
        assert status in (200, 503), (status, answer)
        found = [pair.get("item", {}).get("permissionship") for pair in answer["pairs"]] if status == 200 else []
        return {query for query, it in zip(QUERIES, found, strict=False) if it == "PERMISSIONSHIP_HAS_PERMISSION"}

    def revisions(self, first: str) -> list[Json]:
        """The writes of relationships and schemas after the state `first`."""
        last, revisions = self.now(), []
        kinds = [f"WATCH_KIND_INCLUDE_{kind}" for kind in ("RELATIONSHIP_UPDATES", "SCHEMA_UPDATES", "CHECKPOINTS")]
        for revision in self.stream("/v1/watch", {"optionalStartCursor": {"token": first}, "optionalUpdateKinds": kinds}) if last != first else []:
            result = revision["result"]
            revisions += [] if result.get("isCheckpoint") else [result]
            if result["changesThrough"]["token"] in (last, self.now()):
                break
        return revisions

    def ever_allowed(self, first: str) -> set[Query]:
        """What the state `first`, or any later one, allows."""
        return self.allowed(first).union(*(self.allowed(it["changesThrough"]["token"]) for it in self.revisions(first)))

    def require_only(self, first: str, right: set[Query]) -> None:
        if wrong := self.ever_allowed(first) - right:
            raise Violation({"node"}, f"a state allows what it must not: {sorted(wrong)}")
