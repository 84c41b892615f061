"""Trains the instrumented binary of `make dist`: runs what users run, so that the compiler learns which code is hot.

The compiler optimises code that no load has run for size, not for speed. So `LOADS` has each kind of work once, but not in every
combination. Every load verifies its answers, and can run alone.

With --counts, each process writes its counts into that folder, and the training fails unless every node and edge has done so.
Without that option, any binary can try the training.

Usage: benches/run training QUORATE [--counts FOLDER] [--only REGEX] [--seconds 3]. Standard library only. Needs openssl.
"""

import argparse
import base64
import http.client
import itertools
import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import company
import grpc_client
from expiring import say
from grpc_client import ALLOWED, CONDITIONAL, DENIED, FULLY_CONSISTENT, Client, check, check_request, expect, field
from harness import KEY, Cluster, calm, end_on_signals, free_ports, scratch_folder, wait_for
from harness.http2 import varint
from harness.processes import Key
from overload import certificate

import tokens

# An instrumented binary is slow, above all with many CPUs, which contend for its counters.
PATIENCE_S = 300
VOTERS, JOINER = (0, 1, 2), 3
PEOPLE, DOCUMENTS, FOLDERS, TOGETHER = 10_000, 2000, 20, 16

STORE = "application"
IN_STORE = {"quorate-store": STORE}
SCHEMA = """
use attributes

caveat below(amount int, most int) { amount < most }
caveat cleared(have int, need int) { have >= need }

definition user {
    attribute clearance: int
}

definition folder {
    relation viewer: user
    permission view = viewer
}

definition doc {
    relation parent: folder
    relation viewer: user
    relation banned: user
    permission view = (viewer + parent->view) - banned
}

definition payment {
    relation viewer: user with below
    permission view = viewer
}

definition record {
    relation viewer: user
    attribute level: int
    permission view = viewer & cleared(subject.clearance, level)
}
"""


def relationships() -> Iterator[str]:
    """User uN can view dN, and pN below an amount of 100. The user's clearance is enough for rN if N is even."""
    yield from (f"folder:f{n}#viewer@user:owner{n}" for n in range(FOLDERS))
    for n in range(DOCUMENTS):
        yield from (f"doc:d{n}#viewer@user:u{n}", f"doc:d{n}#parent@folder:f{n % FOLDERS}")
        yield f'payment:p{n}#viewer@user:u{n}[below:{{"most":100}}]'
        yield from (f"record:r{n}#viewer@user:u{n}", f"record:r{n}#level@int:{2 + n % 2}", f"user:u{n}#clearance@int:2")


# --- Servers.


class TrainedCluster(Cluster):
    """A process writes its counts only when it exits by itself. So this cluster kills nothing, unless the training has failed."""

    def __init__(self, counts: Path | None, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.counts, self.starts = counts, itertools.count()
        self.count_files: dict[Key, Path] = {}
        if counts:
            # With %m, all commands add their counts to one file.
            self.environment["LLVM_PROFILE_FILE"] = str(counts / "commands-%m.profraw")

    def spawn(self, key: Key, command: Sequence[str], **options: Any) -> None:
        if self.counts:
            self.count_files[key] = self.counts / f"{self.name}-{key}-{next(self.starts)}.profraw"
            options["env"] = self.environment | {"LLVM_PROFILE_FILE": str(self.count_files[key])}
        super().spawn(key, command, **options)

    def stop(self, key: Key, how: signal.Signals = signal.SIGTERM) -> int:
        status = super().stop(key, how)
        if how == signal.SIGTERM and (file := self.count_files.get(key)) and not (file.exists() and file.stat().st_size):
            raise SystemExit(f"{self.name} {key} wrote no counts, and ended with status {status}. Is the binary instrumented?")
        return status

    @contextmanager
    def running(self) -> Iterator[TrainedCluster]:
        with self:
            yield self
            for key in reversed(list(self.processes)):
                self.stop(key)

    def run(self, *words: str) -> str:
        """The output of a command. Unlike `command`, it adds no flags for a connection."""
        ran = subprocess.run([self.binary, *words], env=self.environment, check=False, capture_output=True, text=True)
        if ran.returncode:
            raise SystemExit(f"quorate {' '.join(words)}: {ran.stderr[-1000:]}")
        return ran.stdout


class Training:
    """What the loads share. A cluster starts when a load first needs it."""

    def __init__(self, binary: str, folder: Path, counts: Path | None, seconds: int, stack: ExitStack) -> None:
        self.binary, self.folder, self.counts, self.seconds, self.stack = binary, folder, counts, seconds, stack

    def new_cluster(self, name: str, size: int = 1, flags: Sequence[str] = (), **options: Any) -> TrainedCluster:
        return TrainedCluster(self.counts, self.folder / name, self.binary, size, flags, name, **options)

    @cached_property
    def cluster(self) -> TrainedCluster:
        """Three voters. The default store is for `quorate bench`, and `STORE` has `relationships()`."""
        cluster = self.stack.enter_context(self.new_cluster("cluster", len(VOTERS) + 1, ["--keep-entries=1"]).running())
        cluster.form(VOTERS)
        cluster.command(0, "store", "create", STORE)
        for words, text in [(("schema", "write"), SCHEMA), (("relationship", "import"), "\n".join(relationships()))]:
            (cluster.folder / words[0]).write_text(text)
            cluster.command(0, *words, str(cluster.folder / words[0]), f"--store={STORE}")
        return cluster

    def steps(self) -> Iterator[int]:
        """0, 1, 2 and so on, for the time of a load."""
        until = time.monotonic() + self.seconds
        return itertools.takewhile(lambda step: step == 0 or time.monotonic() < until, itertools.count())

    def bench(self, cluster: TrainedCluster, words: str, connection: Sequence[str] = ()) -> None:
        """`quorate bench` loads its data if that is missing, and stops at a wrong answer."""
        command = f"bench --json --warm-up=100ms --seconds={self.seconds} --timeout=60s --workload {words}".split()
        nodes = [key for key in cluster.processes if isinstance(key, int)]
        command += [f"--pid={cluster.processes[0].pid}", *(connection or cluster.connection_flags(nodes))]
        for level in json.loads(cluster.run(*command))["levels"]:
            if level["operations"] <= sum(level["errors"].values()):
                raise SystemExit(f"{words}: {level['operations']} operations, and the errors {level['errors']}")

    def client(self, method: str, metadata: dict[str, str] = IN_STORE) -> Client:
        return Client(self.cluster.clients[0], method, metadata)


class Gateway(http.client.HTTPConnection):
    """JSON calls in `STORE`, on one connection."""

    def __init__(self, port: int) -> None:
        super().__init__("127.0.0.1", port, PATIENCE_S)

    def post(self, path: str, body: object) -> list[Any]:
        """The lines of the response: one, unless the call is a stream."""
        headers = {"content-type": "application/json", "authorization": f"Bearer {KEY}", **IN_STORE}
        self.request("POST", path, json.dumps(body).encode(), headers)
        response = self.getresponse()
        text = response.read()
        expect(f"the status of {path}, with {text[:300]!r}", response.status, 200)
        return [json.loads(line) for line in text.splitlines()]


# --- Loads.


def workload(words: str, training: Training) -> None:
    training.bench(training.cluster, words)


def batch(step: int) -> list[int]:
    """The numbers of the objects for one step."""
    return [(step * TOGETHER + at) % DOCUMENTS for at in range(TOGETHER)]


def folder_of(step: int) -> tuple[str, list[str]]:
    """The owner of a folder, and the sorted ids of its documents."""
    return f"owner{step % FOLDERS}", sorted(f"d{n}" for n in range(step % FOLDERS, DOCUMENTS, FOLDERS))


def json_query(user: str) -> dict[str, object]:
    return {"permission": "view", "subject": {"object": {"objectType": "user", "objectId": user}}}


def json_calls(training: Training) -> None:
    with closing(Gateway(training.cluster.gateways[0])) as gateway:
        for step in training.steps():
            for n in batch(step):
                resource = {"objectType": "doc", "objectId": f"d{n}"}
                [answer] = gateway.post("/v1/permissions/check", {"resource": resource, **json_query(f"u{n}")})
                expect("a check", answer["permissionship"], "PERMISSIONSHIP_HAS_PERMISSION")
            owner, documents = folder_of(step)
            lines = gateway.post("/v1/permissions/resources", {"resourceObjectType": "doc", **json_query(owner)})
            expect("a lookup", sorted(line["result"]["resourceObjectId"] for line in lines), documents)


def authzen_calls(training: Training, port: int | None = None) -> None:
    def query(user: str, **resource: str) -> dict[str, object]:
        return {"subject": {"type": "user", "id": user}, "action": {"name": "view"}, "resource": {"type": "doc", **resource}}

    with closing(Gateway(port or training.cluster.gateways[0])) as gateway:
        for step in training.steps():
            queries = [query(f"u{n}", id=f"d{n}") for n in batch(step)]
            for each in queries:
                expect("an evaluation", gateway.post("/access/v1/evaluation", each)[0]["decision"], True)
            [answer] = gateway.post("/access/v1/evaluations", {"evaluations": queries})
            expect("evaluations", [each["decision"] for each in answer["evaluations"]], [True] * TOGETHER)
            owner, documents = folder_of(step)
            [answer] = gateway.post("/access/v1/search/resource", query(owner))
            expect("a search", sorted(each["id"] for each in answer["results"]), documents)


def caveats(training: Training) -> None:
    def amount(value: float) -> bytes:
        """The request's context: a Struct with one number."""
        return field(5, field(1, field(1, "amount") + field(2, field(2, float(value)))))

    with training.client("CheckPermission") as client:
        for step in training.steps():
            for context, wanted in [(amount(99), ALLOWED), (amount(100), DENIED), (b"", CONDITIONAL)]:
                check(client, [check_request(f"payment:p{n}", f"u{n}") + context for n in batch(step)], wanted)


def attributes(training: Training) -> None:
    with training.client("CheckPermission") as client:
        for step in training.steps():
            for parity, wanted in enumerate([ALLOWED, DENIED]):
                check(client, [check_request(f"record:r{n}", f"u{n}") for n in batch(step) if n % 2 == parity], wanted)


def contextual_relationships(training: Training) -> None:
    sent = base64.b64encode(grpc_client.relationship("folder:f0", "viewer", "guest")).decode()
    with training.client("CheckPermission", IN_STORE | {"quorate-relationship-bin": sent}) as client:
        for step in training.steps():
            check(client, [check_request(f"doc:d{n - n % FOLDERS}", "guest") for n in batch(step)])


def filters(training: Training) -> None:
    request = {"resourceObjectType": "doc", "columns": ["parent"], "format": "FILTER_FORMAT_POSTGRESQL"}
    with closing(Gateway(training.cluster.gateways[0])) as gateway:
        for step in training.steps():
            owner, _ = folder_of(step)
            [answer] = gateway.post("/quorate/v1/permissions/filter", request | json_query(owner))
            expect("the folders in a filter", set(re.findall(r"\bf\d+\b", json.dumps(answer))), {f"f{step % FOLDERS}"})


def reads_by_filter(training: Training) -> None:
    parents = grpc_client.MINIMIZE_LATENCY + field(2, field(1, "doc") + field(3, "parent"))
    with training.client("ReadRelationships") as client:
        for step in training.steps():
            expect("relationships", len(client.call(parents)), DOCUMENTS)
            expect("relationships in pages", len(grpc_client.pages(client, parents, limit_field=3, cursor_field=3)), DOCUMENTS)
            requests = [grpc_client.MINIMIZE_LATENCY + field(2, field(1, "doc") + field(2, f"d{n}")) for n in batch(step)]
            expect("the relationships of a document", {len(each) for each in client.call_together(requests)}, {2})


def preconditions_and_deletions(training: Training) -> None:
    """Gives a new document its viewers, unless it has some, and deletes them by a filter."""
    create, must_not_match = 1, 1
    with training.client("WriteRelationships") as writer, training.client("DeleteRelationships") as deleter:
        for step in training.steps():
            document = field(1, "doc") + field(2, f"new{step}")
            viewers = [grpc_client.relationship(f"doc:new{step}", "viewer", f"u{n}") for n in batch(step)]
            updates = b"".join(field(1, field(1, create) + field(2, viewer)) for viewer in viewers)
            expect("responses to a write", len(writer.call(updates + field(2, field(1, must_not_match) + field(2, document)))), 1)
            [deleted] = deleter.call(field(1, document))
            expect("deleted relationships", grpc_client.fields(deleted)[3], varint(TOGETHER))


def watch(training: Training) -> None:
    cluster = training.cluster
    first = cluster.command(0, "relationship", "touch", "doc:watched#viewer@user:writer", f"--store={STORE}", "--json")
    command = [training.binary, "watch", f"--zookie={json.loads(first)['zookie']}", f"--store={STORE}"]
    cluster.spawn("watch", [*command, *cluster.connection_flags([1])])
    written = []
    with training.client("WriteRelationships") as client:
        for step in training.steps():
            written.append(f"doc:w{step}#viewer@user:writer")
            grpc_client.write(client, f"doc:w{step}", "writer")
    printed = cluster.await_output("watch", written[-1], PATIENCE_S)
    expect("the changes in a watch", re.findall(r"doc:\S+", printed), written)
    cluster.stop("watch")


def edge(training: Training) -> None:
    cluster, [port] = training.cluster, free_ports(1)
    # With rules, an edge serves AuthZEN too.
    (rules := cluster.folder / "rules.toml").touch()
    command = [training.binary, "edge", "run", "--permission=doc#view", f"--listen=127.0.0.1:{port}", f"--rules={rules}"]
    # Thus no answer comes from a node instead.
    command += ["--local-only", "--name=edge", f"--client-key={KEY}", f"--store={STORE}"]
    cluster.spawn("edge", [*command, *cluster.connection_flags(VOTERS)])
    cluster.await_output("edge", "ready ", PATIENCE_S)
    with Client(port, "CheckPermission", IN_STORE) as client, training.client("WriteRelationships") as writer:
        for step in training.steps():
            check(client, [check_request(f"doc:d{n}", f"u{n}") for n in batch(step)])
            check(client, [check_request(f"doc:d{n}", f"owner{n % FOLDERS}") for n in batch(step)])
            check(client, [check_request(f"doc:d{n}", "stranger") for n in batch(step)], DENIED)
            if step % 10 == 0:
                grpc_client.write(writer, f"doc:e{step}", "writer")
    authzen_calls(training, port)
    cluster.stop("edge")


def who_can_view(training: Training) -> None:
    with training.new_cluster("company").running() as node:
        node.form()
        company.load(training.binary, node, node.clients[0], PEOPLE)
        everybody = [company.person(number) for number in range(PEOPLE)]
        with Client(node.clients[0], "LookupSubjects") as client:
            for in_pages in (False, True):
                for _ in training.steps():
                    expect("viewers", grpc_client.lookup_subjects(client, "handbook:a", in_pages), everybody)


def tls(training: Training) -> None:
    with training.new_cluster("tls", certificate=certificate(training.folder)).running() as node:
        node.form()
        training.bench(node, "flat")


def token_and_limited_key(training: Training) -> None:
    token, keys = tokens.signed_token(training.folder), training.folder / "keys.toml"
    keys.write_text(tokens.KEY_FILE)
    with training.new_cluster("keys", flags=[f"--key-file={keys}"]).running() as node:
        limits = ["--scope=read", "--store=default", "--only-type=doc,folder,group,org,user", "--rate=1000000"]
        limited_key = node.run("key", "create", "limited", *limits, f"--append-to={keys}").strip()
        node.form()
        training.bench(node, "negative")
        for key in (token, limited_key):
            training.bench(node, "flat --no-load", [f"--endpoint=127.0.0.1:{node.clients[0]}", f"--key={key}"])


def audit_log(training: Training) -> None:
    log, changes = training.folder / "audit.log", training.folder / "changes"
    flags = [f"--audit-file={log}", f"--audit-changes={changes}", "--audit-types=doc"]
    with training.new_cluster("audit", flags=flags).running() as node:
        node.form()
        training.bench(node, "mix --writes 10")
    node.run("audit", "verify", str(log), str(changes))


def beyond_memory(training: Training) -> None:
    with training.new_cluster("beyond-memory", flags=["--cache-graph=0", "--block-cache-mib=8"]).running() as node:
        node.form()
        training.bench(node, "flat")
        # A snapshot moves the relationships into table files.
        node.command(0, "cluster", "snapshot")
        lookups = ("lookup-resources --hits 1000 --clients 8", "lookup-subjects")
        for words in ("mix", "set-algebra", "fan-out --shape subgroups", *lookups):
            training.bench(node, words)


def exported(cluster: Cluster, number: int) -> list[str]:
    text = cluster.command(number, "relationship", "read", "--all", "--consistency=full", f"--store={STORE}")
    return sorted(text.splitlines())


def export(training: Training) -> None:
    wanted = exported(training.cluster, 0)
    expect("relationships that the export lacks", set(relationships()) - set(wanted), set())
    with training.client("ExportBulkRelationships") as client:
        for _ in training.steps():
            numbers = [number for page in client.call(FULLY_CONSISTENT) for number, _ in grpc_client.each_field(page)]
            expect("exported relationships", numbers.count(2), len(wanted))


def backup_and_restore(training: Training) -> None:
    backups = training.folder / "backups"
    training.cluster.command(0, "backup", "create", f"--to={backups}")
    with training.new_cluster("restored").running() as node:
        node.run("restore", "--open", f"--from={backups}", f"--data-dir={node.data(0)}")
        node.start(0)
        compare_data(training, node, 0)


def compare_data(training: Training, cluster: Cluster, number: int) -> None:
    wait_for(f"{cluster.name} {number} is ready", lambda: cluster.figures(number).get("quorate_ready"), PATIENCE_S, pause=0.2)
    # Until the node has loaded its graph.
    calm([cluster], patience_s=30)
    expect(f"the relationships of {cluster.name} {number}", exported(cluster, number), exported(training.cluster, 0))


def restart(training: Training) -> None:
    training.cluster.stop(1)
    training.cluster.start(1)
    compare_data(training, training.cluster, 1)


def join_by_snapshot(training: Training) -> None:
    cluster = training.cluster
    for number in VOTERS:
        cluster.command(number, "cluster", "snapshot")
    purged = 'quorate_log_position{position="purged"}'
    wait_for("the logs are purged", lambda: all(cluster.figures(number).get(purged) for number in VOTERS), PATIENCE_S)
    cluster.start(JOINER)
    cluster.await_listening(JOINER)
    cluster.command(JOINER, "cluster", "join", "--learner", f"--peer=127.0.0.1:{cluster.peers[0]}", f"--timeout={PATIENCE_S}s")
    compare_data(training, cluster, JOINER)


# Arguments of `quorate bench --workload`. Writes come last, since they add data.
WORKLOADS = [
    "empty",
    "flat",
    "flat --clients 1",
    "flat --consistency fresh",
    "flat --consistency exact",
    "flat --consistency full",
    "flat --consistency default",
    "flat --consistency default --clients 1",
    "flat --openfga",
    "flat --openfga --consistency default",
    "negative",
    "nested-groups",
    "nested-groups --depth 16",
    "arrow-chain",
    "fan-out",
    "set-algebra",
    "bulk-check --clients 8 --consistency default",
    "bulk-check --items 1000 --clients 2",
    "lookup-resources --consistency default",
    "lookup-resources --hits 1000 --clients 8",
    "lookup-subjects --consistency default",
    "lookup-subjects --hits 1000 --clients 8",
    "mix",
    "read-your-writes --writes 10",
    "write",
    "write --clients 1",
    "write --items 100 --clients 16",
    "import --clients 4",
]
LOADS: dict[str, Callable[[Training], None]] = {
    **{f"bench {words}": partial(workload, words) for words in WORKLOADS},
    "JSON, in a named store": json_calls,
    "AuthZEN": authzen_calls,
    "caveats": caveats,
    "attributes": attributes,
    "contextual relationships": contextual_relationships,
    "filters": filters,
    "reads by a filter": reads_by_filter,
    "preconditions, and deletions by a filter": preconditions_and_deletions,
    "a watch": watch,
    "checks at an edge": edge,
    "who can view, in a company": who_can_view,
    "TLS": tls,
    "a token and a limited key": token_and_limited_key,
    "the audit log": audit_log,
    "data beyond memory": beyond_memory,
    "export": export,
    "backup and restore": backup_and_restore,
    "a restart": restart,
    "a node joins by a snapshot": join_by_snapshot,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--counts", type=Path, metavar="FOLDER")
    parser.add_argument("--only", default="", metavar="REGEX", help="only loads with such a title")
    parser.add_argument("--seconds", type=int, default=3, help="for each load, or each of its parts")
    arguments = parser.parse_args()
    end_on_signals()
    binary, counts = os.path.abspath(arguments.quorate), arguments.counts and arguments.counts.absolute()
    if not (titles := [title for title in LOADS if re.search(arguments.only, title)]):
        parser.error("no load has such a title: " + "; ".join(LOADS))
    if counts:
        counts.mkdir(parents=True, exist_ok=True)
    with scratch_folder(binary) as folder, ExitStack() as stack:
        training = Training(binary, folder, counts, arguments.seconds, stack)
        for number, title in enumerate(titles, 1):
            say(f"training {number} of {len(titles)}: {title}")
            LOADS[title](training)


if __name__ == "__main__":
    main()
