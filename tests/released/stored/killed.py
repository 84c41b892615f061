"""Three nodes that were killed under load, the leader first. They have every acknowledged write, and no part of a write alone."""

import itertools
import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass, field

from harness.processes import wait_for
from nodes import PATIENCE, Nodes, Site, assert_same
from stopped import SCHEMA

WRITERS, WRITES_BEFORE_SNAPSHOT, WRITES_BEFORE_KILL = 8, 200, 600


@dataclass
class Writer:
    """The relationships after a writer's acknowledged writes, and the updates of its last write, whose outcome is unknown."""

    acknowledged: list[str] = field(default_factory=list)
    touch: list[str] = field(default_factory=list)
    delete: list[str] = field(default_factory=list)

    def after_last_write(self) -> list[str]:
        return [it for it in self.acknowledged if it not in self.delete] + self.touch

    def run(self, nodes: Nodes, name: int) -> None:
        """Each write adds a report, and revokes the reader of the report before."""
        for at in itertools.count():
            self.delete = self.touch[:1]
            self.touch = [f"report:w{name}_{at}#reader@user:ann", f"report:w{name}_{at}#owner@user:olga"]
            if not nodes.try_write(name % len(nodes.numbers), self.touch, self.delete):
                return
            self.acknowledged = self.after_last_write()


def write(site: Site) -> None:
    nodes = site.form_cluster(3)
    nodes.command(0, "schema", "write", site.write("schema.zed", SCHEMA))
    writers = [Writer() for _ in range(WRITERS)]

    def await_writes(count: int) -> None:
        wait_for(f"{count} writes", lambda: sum(len(writer.acknowledged) for writer in writers) >= count, PATIENCE)

    with ThreadPoolExecutor(WRITERS) as pool:
        running = [pool.submit(writer.run, nodes, name) for name, writer in enumerate(writers)]
        try:
            await_writes(WRITES_BEFORE_SNAPSHOT)
            for number in nodes.numbers:
                nodes.command(number, "cluster", "snapshot")
            await_writes(sum(len(writer.acknowledged) for writer in writers) + WRITES_BEFORE_KILL)
            leader, _ = wait_for("a leader", nodes.leader)
            assert not any(writer.done() for writer in running), "a write failed before the kill"
            nodes.kill(leader)
        finally:
            nodes.end()
        for writer in running:
            writer.result()
    site.write("writers.json", json.dumps([asdict(writer) for writer in writers]))
    site.pack("killed", "data", "writers.json")


def check(site: Site) -> None:
    site.unpack("killed")
    writers = [Writer(**fields) for fields in json.loads((site.home / "writers.json").read_text())]
    nodes = site.open_cluster()
    # Once a later write is committed, each write with an unknown outcome is either stored or lost.
    nodes.check_writes()
    stored = set(nodes.relationships(0))
    expected: list[str] = []
    for writer in writers:
        expected += writer.after_last_write() if writer.touch[0] in stored else writer.acknowledged
    for number in nodes.numbers:
        assert_same(f"the relationships of node {number + 1}", nodes.relationships(number), expected)
    nodes.upgrade()
    nodes.check_writes()
    assert_same("the relationships after the upgrade", nodes.relationships(0), expected)
    nodes.check_all_records()
