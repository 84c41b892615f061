"""Three nodes that stopped in order, their backup, and their continuous backup. All give the same answers."""

import json
import shutil
from typing import Any

from harness.cluster import KEY
from harness.processes import wait_for
from nodes import PATIENCE, Nodes, Site, assert_same

SCHEMA = """use expiration
caveat inside(zone string, zones list<string>) { zone in zones }
definition user {}
definition team { relation member: user | team#member }
definition report {
  relation owner: user
  relation reader: user | user with expiration | team#member | user with inside
  relation banned: user
  permission read = reader + owner - banned
}"""
DOCS = "definition user {}\ndefinition doc { relation viewer: user }"
FILES = """use attributes
caveat cleared(have int, need int) { have >= need }
definition user { attribute clearance: int }
definition file {
  relation reader: user
  attribute level: int
  permission read = reader & cleared(subject.clearance, level)
}"""
PAGES = """use attributes
definition user {}
definition page {
  relation reader: user
  attribute hidden: bool = true
  permission read = reader - hidden
}"""
ORGS = """definition user {}
definition org {
  relation member: user
  relation staff: user
  relation banned: user
  permission enter = member + staff - banned
}"""
# A release that stores something new adds it to `write`, and a query here.
QUERIES = """permission check report:t read user:ann
permission check report:t read user:bea
permission check report:r5 read user:u5
permission check report:r5 read user:u6
permission check report:c read user:cat
permission check report:c read user:cat --context {"zone":"eu"}
permission check report:c read user:cat --context {"zone":"us"}
permission check report:e read user:eva
permission check report:old read user:ann
permission check report:key read user:ann --zookie ZOOKIE
permission check report:o read user:olga
--store second permission check doc:a viewer user:sam
--store second permission check doc:a viewer user:ann
floor list
store list --json
--store fourth permission check file:f read user:ann
--store fourth permission check file:f read user:bob
--store fourth permission check file:f read user:tom
--store fourth subject list --json
--store fourth relationship log file:f --json
--store fifth permission check page:a read user:ann
--store fifth permission check page:b read user:ann
--store sixth permission check doc:a viewer user:sam
--store sixth permission check doc:gone viewer user:sam
key list --cluster --json
--store seventh relationship log org:moved --json
--store seventh permission check org:set enter user:ann
--store seventh permission check org:set enter user:bob
--store seventh permission check org:job enter user:u1
--store seventh permission check org:job enter user:u2
--store seventh subject list --json
--store twin permission check org:job enter user:u2
--store twin permission check org:moved enter user:tom"""


def answer(nodes: Nodes, number: int, query: str) -> str:
    """The first line of the output, after the head of a table. A check that does not allow has the exit code 3."""
    ran = nodes.attempt(number, *query.split())
    assert ran.returncode in (0, 3), f"{query}: exit code {ran.returncode}: {ran.stderr}"
    return next((line for line in ran.stdout.splitlines() if not line.isupper()), "")


def write_level_17(nodes: Nodes) -> None:
    """Cluster keys, a deleted store's name, actors, a moved and a set relation, a job, and a read-only copy with a position."""
    site = nodes.site
    for store in "seventh", "twin", "deleted":
        nodes.command(0, "store", "create", store)
    nodes.command(0, "store", "delete", "deleted", "--yes")
    for key in "kept", "removed":
        nodes.command(0, "key", "create", key, "--cluster", "--scope=write", "--only-relation=org#staff", "--only-store=seventh")
    nodes.command(0, "key", "remove", "removed", "--cluster")
    lines = ["org:job#banned@user:u1", *(f"org:job#staff@user:u{at}" for at in range(1_100))]
    for command in (
        f"schema write {site.write('schema.zed', ORGS)}",
        "relationship touch org:moved#member@user:tom --actor=hr --reason=hired",
        "relationship move org member --to=staff",
        "relationship set org:set staff user:ann",
        "relationship set org:set staff user:bob",
        f"relationship import {site.write('job.txt', '\n'.join(lines))}",
        "subject suspend user:tom --actor=hr --reason=left",
    ):
        nodes.command(0, *command.split(), "--store=seventh")
    nodes.command(0, "store", "read-only", "twin", "--max-silence=off")
    primary = [f"--from=127.0.0.1:{nodes.clients[0]}", f"--from-key={KEY}", "--from-store=seventh"]
    nodes.command(0, "migrate", "from-spicedb", *primary, f"--state={site.home}/migration.json", "--store=twin")


def write(site: Site) -> None:
    nodes = site.form_cluster(3)

    def run(store: str, *words: str) -> str:
        return nodes.command(0, *words, f"--store={store}")

    def touch(store: str, relationships: str, *flags: str) -> str:
        return str(json.loads(run(store, "relationship", "touch", *relationships.split(), *flags, "--json"))["zookie"])

    run("default", "schema", "write", site.write("schema.zed", SCHEMA))
    touch("default", " ".join(f"report:r{at}#reader@user:u{at % 23}" for at in range(1, 301)))
    touch("default", "team:all#member@user:ann team:all#member@team:sub#member team:sub#member@user:bea")
    touch("default", "report:t#reader@team:all#member report:t#banned@user:bea report:old#reader@user:ann")
    touch("default", 'report:c#reader@user:cat[inside:{"zones":["eu"]}] report:e#reader@user:eva[expiration:2120-01-01T00:00:00Z]')
    zookie = touch("default", "report:key#reader@user:ann", "--idempotency-key=stored")
    # What follows is only in the log, not in a snapshot.
    for number in nodes.numbers:
        nodes.command(number, "cluster", "snapshot")
    run("default", "relationship", "delete", "report:old#reader@user:ann")
    touch("default", "report:o#owner@user:olga")
    run("default", "floor", "set", "team=fully-consistent")
    nodes.command(0, "store", "create", "third", "--language=openfga")
    for store, schema in {"second": DOCS, "fourth": FILES, "fifth": PAGES, "sixth": DOCS}.items():
        nodes.command(0, "store", "create", store)
        run(store, "schema", "write", site.write("schema.zed", schema))
    touch("second", "doc:a#viewer@user:sam")
    touch("fourth", "file:f#level@int:3", "--reason=first day")
    for user, clearance in {"ann": 4, "bob": 2, "tom": 4}.items():
        touch("fourth", f"file:f#reader@user:{user} user:{user}#clearance@int:{clearance}")
    run("fourth", "subject", "suspend", "user:tom", "--reason=token stolen")
    touch("sixth", "doc:a#viewer@user:sam doc:gone#viewer@user:sam")
    run("sixth", "relationship", "delete", "--resource-type=doc", "--resource-id=gone", "--yes")

    write_level_17(nodes)

    def await_backup() -> None:
        index = nodes.status()["applied_index"]
        wait_for("the backup is current", lambda: any(it["index"] >= index for it in nodes.status()["backups"]), PATIENCE, 1)

    nodes.spawn("backup", [site.binary, "backup", "run", f"--to={site.home}/continuous", *nodes.connection_flags()])
    await_backup()
    # The continuous backup has this write only in its log.
    touch("fifth", "page:a#reader@user:ann page:a#hidden@bool:false page:b#reader@user:ann")
    await_backup()
    nodes.stop("backup")
    nodes.command(0, "backup", "create", f"--to={site.home}/backup")

    queries = QUERIES.replace("ZOOKIE", zookie).splitlines()
    (site.release / "answers.tsv").write_text("".join(f"{query}\t{answer(nodes, 0, query)}\n" for query in queries))
    (site.release / "relationships.jsonl").write_text("".join(f"{line}\n" for line in sorted(nodes.relationships(0, "--json"))))
    nodes.stop_all()
    site.pack("backup", "backup")
    site.pack("continuous", "continuous")
    site.pack("nodes", "data")


def includes(found: Any, recorded: Any) -> bool:
    """JSON may gain fields."""
    if isinstance(found, dict) and isinstance(recorded, dict):
        return all(name in found and includes(found[name], value) for name, value in recorded.items())
    return bool(found == recorded)


def check_answers(nodes: Nodes, answers: list[list[str]], is_new_cluster: bool) -> None:
    relationships = (nodes.site.release / "relationships.jsonl").read_text().splitlines()
    for number in nodes.numbers:
        assert_same(f"the relationships of node {number + 1}", nodes.relationships(number, "--json"), relationships)
    for at, (query, recorded) in enumerate(answers):
        found = answer(nodes, at % len(nodes.numbers), query)
        if recorded.startswith("{"):
            # A zookie names its cluster, and nodes observe the use of keys since their start.
            changing = {"observed_since", "zookie"} if is_new_cluster else {"observed_since"}
            fields = {name: value for name, value in json.loads(recorded).items() if name not in changing}
            is_same = includes(json.loads(found), fields)
        else:
            is_same = found.split() == recorded.split()
        assert is_same, f"{query}: the answer is {found!r}, but was {recorded!r}"


def check(nodes: Nodes, is_new_cluster: bool, keeps_zookies: bool = True) -> None:
    """At the feature level at which the nodes begin to serve, and again after `cluster upgrade` if that has raised the level."""
    answers = [line.split("\t") for line in (nodes.site.release / "answers.tsv").read_text().splitlines()]
    answers = [it for it in answers if keeps_zookies or "--zookie" not in it[0]]
    assert answers, "the release has no answers"
    level = nodes.status()["feature_level"]
    check_answers(nodes, answers, is_new_cluster)
    nodes.check_writes()
    nodes.upgrade()
    if nodes.status()["feature_level"] != level:
        check_answers(nodes, answers, is_new_cluster)
        nodes.check_writes()
    nodes.check_all_records()


def check_nodes(site: Site) -> None:
    site.unpack("nodes")
    check(site.open_cluster(), is_new_cluster=False)


def open_new_cluster(site: Site) -> Nodes:
    """Starts a restored or recovered node. Its cluster is closed, whatever feature level the release had."""
    nodes = site.start_nodes()
    assert nodes.status()["closed"], "the new cluster is open"
    nodes.command(0, "cluster", "open")
    return nodes


def check_recovery(site: Site) -> None:
    """One node survives. Which zookies stay valid depends on what that node knew to be committed."""
    site.unpack("nodes")
    for lost in "node-2", "node-3":
        shutil.rmtree(site.home / "data" / lost)
    cluster = json.loads(site.offline("recover", "--data-dir=data/node-1", "--json", status=2))["lineage"]
    site.offline("recover", "--data-dir=data/node-1", f"--abandon-cluster={cluster}")
    check(open_new_cluster(site), is_new_cluster=True, keeps_zookies=False)


def check_backup(archive: str, site: Site) -> None:
    site.unpack(archive)
    site.offline("backup", "verify", archive)
    site.offline("restore", f"--from={archive}", "--data-dir=data/node-1")
    check(open_new_cluster(site), is_new_cluster=True)
