"""Tests a cluster with simulated distances between its nodes: how a node behaves after idle time, after downtime, when
it is made the leader, when it joins, and when it is cut off.

Usage: main.py --binary QUORATE --hosts SCRIPT --home FOLDER [--away MS]... [--idle SECONDS] [--only PART]...

  --away 150 150 150 --idle 30 --only idle          any two voters 300 ms apart, and half a minute of silence
  --away 0 0 500 --only refused                     a voter that is too far away to lead
  --away 50 @1 @1 50 @4 @4 50 @7 @7 --only regions  three regions of three nodes, 100 ms apart
  --away 0 100 200 --only cost failover                   the tables of `make bench NAME=distance`
  --away 0 60 150 0 --only latency --write FILE.md        and its table of latencies under load, beside etcd's
"""

import argparse
import contextlib
import json
import os
import pathlib
import re
import secrets
import subprocess
import sys
import time

import latencies
from harness import KEY, Cluster, wait_for

SCHEMA = """
definition user {}
definition document {
    relation viewer: user
    permission view = viewer
}
"""
# How long anything may take that is waited for.
LIMIT = 60
# Changes while a node is away: more than one message between nodes holds.
IMPORTED = 4000
# Nodes in another region than the others.
WEST = (3, 5)
# Bytes that are here of a snapshot when the node is killed that takes it.
HALF = 200_000
# From a state that is older than this no node answers, unless it is configured otherwise.
CEILING = 10
# How often a leader is killed, and how often a median is taken from.
KILLS = 10
ASKED = 9


def say(text):
    print(f"regions: {text}", flush=True)


def in_host(host, command):
    """`ip` replaces itself by the command, so to kill the process is to kill the command."""
    return ["ip", "netns", "exec", os.environ["HOSTS_NAME"] + str(host), *map(str, command)]


class Ran:
    def __init__(self, done, seconds):
        self.code, self.out, self.err, self.seconds = done.returncode, done.stdout, done.stderr, seconds


class Node:
    """A node on a host of its own."""

    def __init__(self, lab, number):
        self.lab, self.number = lab, number
        self.ip = f"10.77.0.{number}"
        self.folder = lab.data(number)
        self.region = lab.region(number)

    def start(self):
        self.lab.start(self.number, f"--node-region={self.region}")
        self.process = self.lab.processes[self.number]
        self.lab.await_listening(self.number)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def quorate(self, *arguments, stdin=None, allowed=(0,)):
        """Runs a command on the node's own host, against this node."""
        begun = time.monotonic()
        done = self.lab.run_in(self.number, *arguments, "--endpoint", f"http://{self.ip}:50051", stdin=subprocess.PIPE,
                               stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        try:
            out, err = done.communicate(stdin, timeout=LIMIT)
        except subprocess.TimeoutExpired:
            done.kill()
            out, err = done.communicate()
            err += f" (no end within {LIMIT} s)"
        seconds = time.monotonic() - begun
        done.stdout, done.stderr = out, err
        if allowed is not None and done.returncode not in allowed:
            raise AssertionError(f"node {self.number}: {' '.join(map(str, arguments))}: exit {done.returncode} after "
                                 f"{seconds:.1f} s: {out}{err}")
        return Ran(done, seconds)

    def log(self):
        return self.lab.log(self.number).read_text()

    def status(self):
        return json.loads(self.quorate("cluster", "status", "--json").out)

    def serves(self, what):
        """A write and a fully consistent check, each at the first go."""
        tuple_ = f"document:{what}-{self.number}#viewer@user:tom"
        wrote = self.quorate("relationship", "create", tuple_).seconds
        checked = self.quorate("permission", "check", f"document:{what}-{self.number}", "view", "user:tom",
                               "--consistency", "full").seconds
        say(f"  node {self.number}: a write {wrote:.2f} s, a check {checked:.2f} s")

    def reads(self, what, allowed=(0,)):
        """A check that the node answers by itself, if its state is not too old."""
        return self.quorate("permission", "check", what, "view", "user:tom", "--consistency", "minimize", "--timeout", "3s", allowed=allowed)


class Lab(Cluster):
    """Nodes have the numbers of their hosts, and the same ports on each."""

    def __init__(self, arguments):
        super().__init__(pathlib.Path(arguments.home), arguments.binary, 0, arguments.flag, "node")
        self.hosts, self.home, self.away = arguments.hosts, self.folder, arguments.away
        self.nodes, self.tables, self.missed = [], {}, []
        self.environment["QUORATE_KEY"] = KEY
        subprocess.run([self.hosts, "up", *arguments.away], check=True)

    def listeners(self, number):
        ip = f"10.77.0.{number}"
        return [f"--client-listen={ip}:50051", "--client-plaintext", f"--peer-listen={ip}:50151", "--peer-plaintext"]

    def spawn(self, key, command, **options):
        super().spawn(key, in_host(key, command), **options)

    def run_in(self, host, *arguments, program=None, **options):
        return subprocess.Popen(in_host(host, [program or self.binary, *arguments]), env=self.environment, **options)

    def region(self, number):
        """Hosts behind one cable are a region; where there are none, it is a matter of names."""
        if any(way.startswith("@") for way in self.away):
            way = self.away[number - 1]
            return "region-" + (way[1:] if way.startswith("@") else str(number))
        return "west" if number in WEST else "east"

    def node(self, number):
        node = Node(self, number)
        node.start()
        self.nodes.append(node)
        return node

    def form_voters(self, count):
        first = self.node(1)
        first.quorate("cluster", "init")
        for number in range(2, count + 1):
            took = self.node(number).quorate("cluster", "join", "--peer", f"{first.ip}:50151").seconds
            say(f"  node {number} joined in {took:.1f} s")
        schema = self.home / "schema.zed"
        schema.write_text(SCHEMA)
        first.quorate("schema", "write", schema)

    def move(self, host, way):
        subprocess.run([self.hosts, "set", str(host), way], check=True)

    @contextlib.contextmanager
    def cut(self, nodes):
        """Nodes that hear each other, and nobody else."""
        subprocess.run([self.hosts, "cut", *(str(node.number) for node in nodes)], check=True)
        yield
        subprocess.run([self.hosts, "mend"], check=True)

    def fill(self, name, count=IMPORTED):
        """Writes as many relationships as an absence brings, which hardly compress."""
        file = self.home / f"{name}.txt"
        file.write_text("".join(f"document:{name}-{at}#viewer@user:{secrets.token_hex(200)}\n" for at in range(count)))
        took = self.nodes[0].quorate("relationship", "import", file).seconds
        say(f"  {count} relationships in {took:.1f} s")

    def until(self, what, holds):
        begun = time.monotonic()
        found = wait_for(what, holds, LIMIT, pause=0.2)
        took = time.monotonic() - begun
        say(f"  {what} after {took:.1f} s")
        return found

    def caught_up(self, node):
        status = self.nodes[0].status()
        member = next(member for member in status["members"] if member["node_id"] == node)
        return member["lag"] == 0 and member["status"]["applied_index"] >= status["committed_index"]


def idle(lab, seconds):
    say(f"idle for {seconds} s")
    time.sleep(seconds)
    for node in lab.nodes:
        node.serves("idle")


def absence(lab, _):
    say("a node is away during an import")
    away = lab.nodes[2]
    node_id = away.status()["node_id"]
    away.kill()
    lines = "".join(f"document:import-{at}#viewer@user:{'x' * 400}-{at % 7}\n" for at in range(IMPORTED))
    file = lab.home / "import.txt"
    file.write_text(lines)
    took = lab.nodes[0].quorate("relationship", "import", file).seconds
    say(f"  {IMPORTED} relationships in {took:.1f} s")
    away.start()
    lab.until("it has caught up", lambda: lab.caught_up(node_id))
    away.serves("back")


def transfer(lab, _):
    say("another node is to lead, and then the first again")
    for node in (lab.nodes[2], lab.nodes[0]):
        took = lab.nodes[0].quorate("cluster", "transfer-leader", "--to", node.status()["node_id"]).seconds
        say(f"  node {node.number} leads after {took:.1f} s")
        time.sleep(2)
        for other in lab.nodes:
            other.serves(f"transfer-{node.number}")


def join(lab, _):
    say("one more node joins")
    node = lab.node(len(lab.nodes) + 1)
    took = node.quorate("cluster", "join", "--peer", f"{lab.nodes[0].ip}:50151").seconds
    say(f"  node {node.number} joined in {took:.1f} s")
    node.serves("join")


def behind(lab, _):
    """What a node needs that catches up is not purged, not even by a snapshot that is asked for."""
    say("a node gets behind a narrow link, and the leader purges its log")
    slow = lab.nodes[2]
    node_id, installed = slow.status()["node_id"], slow.log().count("installed a snapshot")
    way = lab.away[slow.number - 1]
    lab.move(slow.number, f"{way}:200K")
    lab.fill("behind", IMPORTED // 2)
    had = lab.nodes[0].status()["members"]
    behind_by = next(member["lag"] for member in had if member["node_id"] == node_id)
    taken = json.loads(lab.nodes[0].quorate("cluster", "snapshot", "--json").out)
    say(f"  it lacks {behind_by} entries; a snapshot up to {taken['snapshot_index']} purged up to {taken['purged_index']}")
    lab.move(slow.number, way)
    lab.until("it has caught up", lambda: lab.caught_up(node_id))
    assert slow.log().count("installed a snapshot") == installed, "it needed a snapshot"
    # What was under way in the narrow link may still end its connections.
    slow.serves("wide-again")


def snapshot(lab, _):
    """A snapshot that was interrupted goes on where it was. It comes from a member of the region, where there is one."""
    say("one more node needs a snapshot, over a narrow link, and is killed on the way")
    lab.fill("snapshot")
    for node in lab.nodes:
        node.quorate("cluster", "snapshot")
    node = lab.node(len(lab.nodes) + 1)
    lab.move(node.number, f"{lab.away[node.number - 1]}:300K")
    join = ["cluster", "join", "--learner", "--peer", f"{lab.nodes[0].ip}:50151", "--endpoint", f"http://{node.ip}:50051"]
    joining = lab.run_in(node.number, *join, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    incoming = node.folder / "snapshots" / "incoming"
    lab.until("a part of it is here", lambda: sum(size(file) for file in incoming.glob("*")) > HALF)
    node.kill()
    joining.wait()
    node.start()
    lab.move(node.number, lab.away[node.number - 1])
    took = node.quorate("cluster", "join", "--learner", "--peer", f"{lab.nodes[0].ip}:50151").seconds
    say(f"  node {node.number} joined in {took:.1f} s after that")
    told = re.compile(rf"sending a snapshot.*target_node={node.status()['node_id']}\b.*there=(\d+)")
    sent = {other.number: [int(there) for there in told.findall(other.log())] for other in lab.nodes}
    say(f"  what was there when a node began to send: {sent}")
    assert any(there > HALF / 2 for starts in sent.values() for there in starts), "it was sent from its beginning again"
    near = [other.number for other in lab.nodes if other.number in WEST and other is not node]
    assert not near or any(sent[number] for number in near), "it came from another region"


def size(file):
    with contextlib.suppress(FileNotFoundError):
        return file.stat().st_size
    return 0


def cost(lab, _):
    """For the manual: medians of a write and of each kind of read, on each node, less what a command takes by itself."""
    say("what the distance costs")
    first = lab.nodes[0]
    first.quorate("cluster", "transfer-leader", "--to", first.status()["node_id"])
    first.quorate("relationship", "touch", "document:cost#viewer@user:tom")
    check = ["permission", "check", "document:cost", "view", "user:tom"]

    def median(run):
        return sorted(run(turn) for turn in range(ASKED))[ASKED // 2]

    rows = ["| asked of | a write | `fully_consistent` | `at_least_as_fresh`, the write just before | `minimize_latency` |",
            "|---|---|---|---|---|"]
    for node in lab.nodes:
        # What needs no other node: to start a command, to connect, to answer.
        local = median(lambda _: node.quorate(*check, "--consistency", "minimize").seconds)

        def fresh(turn):
            wrote = first.quorate("relationship", "touch", f"document:cost-{turn}#viewer@user:tom", "--json")
            return node.quorate(*check, "--zookie", json.loads(wrote.out)["zookie"]).seconds

        took = [
            median(lambda turn: node.quorate("relationship", "touch", f"document:w-{turn}#viewer@user:tom").seconds),
            median(lambda _: node.quorate(*check, "--consistency", "full").seconds),
            median(fresh),
        ]
        cells = [f"{max(0, seconds - local) * 1000:.0f} ms" for seconds in took]
        who = "the leader" if node is first else f"a voter {lab.away[node.number - 1]} ms away"
        rows.append(f"| {who} | {' | '.join(cells)} | 0 ms |")
        say(f"  node {node.number}, {who}: {', '.join(cells)}, beside the {local * 1000:.0f} ms of a command")
    lab.tables.setdefault("distance", []).append("\n".join(rows))


def failover(lab, _):
    """For the manual: how long nobody leads, and nobody writes, after the leader was killed."""
    say("leaders are killed, one after another")
    times = []
    for turn in range(KILLS):
        leader = next(node for node in lab.nodes if node.status()["state"] == "leader")
        others = [node for node in lab.nodes if node is not leader]
        led = {node.number: node.log().count("this node leads") for node in others}
        # Each has a connection by then.
        for node in others:
            node.quorate("relationship", "touch", f"document:before-{turn}#viewer@user:tom")
        begun = time.monotonic()
        leader.kill()

        def write(node):
            touch = ["relationship", "touch", f"document:after-{turn}#viewer@user:tom", "--timeout", "20s"]
            endpoint = ["--endpoint", f"http://{node.ip}:50051"]
            return lab.run_in(node.number, *touch, *endpoint, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

        writing = {node: write(node) for node in others}
        leads = wrote = None
        while not (leads and wrote):
            assert time.monotonic() < begun + LIMIT, f"nobody leads and writes within {LIMIT} s"
            if not leads and any(node.log().count("this node leads") > led[node.number] for node in others):
                leads = time.monotonic() - begun
            for node, writer in writing.items():
                if not wrote and writer.poll() == 0:
                    wrote = time.monotonic() - begun
                elif writer.poll():
                    writing[node] = write(node)  # Of the first one nobody knows what became of it.
            time.sleep(0.01)
        say(f"  another one leads after {leads:.2f} s, and a write is through after {wrote:.2f} s")
        times.append((leads, wrote))
        for writer in writing.values():
            writer.wait()
        leader.start()
        lab.until("all is well again", lambda: all(node.quorate("cluster", "status", "--check", allowed=None).code == 0
                                                   for node in lab.nodes))
    rows = ["| after the leader was killed | half of the times within | longest |", "|---|---|---|"]
    for what, took in zip(("another one leads", "a write succeeds"), map(sorted, zip(*times))):
        rows.append(f"| {what} | {took[len(took) // 2]:.1f} s | {took[-1]:.1f} s |")
    lab.tables.setdefault("distance", []).append("\n".join(rows))


def refused(lab, _):
    """Who is too far away to lead says so, and is not made the leader."""
    say("the last voter is to lead, from too far away")
    leader, far = lab.nodes[0], lab.nodes[-1]
    node_id = far.status()["node_id"]
    warned = lab.until("it says that it cannot", lambda: [said for said in far.status()["warnings"] if "cannot lead" in said])
    say(f"  it says: {warned[0]}")
    time.sleep(3)  # The others have asked it since.
    ran = leader.quorate("cluster", "transfer-leader", "--to", node_id, allowed=(1,))
    say(f"  refused: {ran.err.strip()}")
    assert "cannot lead" in ran.err or "needs answers" in ran.err, "it does not say why"
    for node in lab.nodes:
        node.serves("refused")


def cut(lab, _):
    """Those who are cut off answer by themselves for a while, write nothing, and say how it stands; so do the others."""
    west = [node for node in lab.nodes if node.number in WEST]
    east = [node for node in lab.nodes if node not in west]
    say(f"nodes {' and '.join(str(node.number) for node in west)} are cut off")
    east[0].quorate("relationship", "touch", "document:cut#viewer@user:tom")
    lab.until("all have heard", lambda: all(node.reads("document:cut", None).code == 0 for node in west))
    ids = {node.number: node.status()["node_id"] for node in lab.nodes}
    with lab.cut(west):
        for node in west:
            node.reads("document:cut")
        east[0].serves("cut")
        wrote = west[0].quorate("relationship", "touch", "document:lost#viewer@user:tom", "--timeout", "3s", allowed=None)
        assert wrote.code != 0, "a minority wrote"
        say(f"  a write there: {wrote.err.strip().splitlines()[0]}")
        for node, others in ((east[0], west), (west[0], east)):
            status = json.loads(node.quorate("cluster", "status", "--json", "--timeout", "2s").out)
            silent = {ids[other.number] for other in others}
            lags = {member["node_id"]: member["lag"] for member in status["members"] if member["node_id"] in silent}
            codes = {problem["code"] for problem in status["problems"]}
            say(f"  node {node.number} says: {', '.join(sorted(codes))}")
            assert "NO_ANSWER" in codes and set(lags.values()) == {None}, f"{lags} is not known: {codes}"
        assert "NO_MAJORITY" in codes, f"the minority does not know that it is one: {codes}"
    for node in west:
        lab.until(f"node {node.number} has caught up", lambda node=node: node.quorate(
            "permission", "check", "document:cut-1", "view", "user:tom", "--consistency", "full", allowed=None).code == 0)


def local_reads(lab, _):
    """The farthest voter gets local reads: it answers by itself, and knows every write that was acknowledged."""
    near, far = lab.nodes[0], lab.nodes[2]
    say(f"{far.region} has local reads")
    near.quorate("cluster", "local-reads", far.region)
    lab.until("it has a lease", lambda: (far.status()["local_reads"] or {}).get("lease_ms"))
    for verb, code in [("touch", 0), ("delete", 3)] * 3:
        near.quorate("relationship", verb, "document:local#viewer@user:tom")
        far.quorate("permission", "check", "document:local", "view", "user:tom", "--consistency", "full", allowed=(code,))
    by_lease = far.status()["local_reads"]["reads_by_lease"]
    say(f"  {by_lease} of 6 reads were answered under its lease")
    assert by_lease > 0, "every read asked the leader"
    near.quorate("cluster", "local-reads", "--none")


def regions(lab, _):
    """Nodes behind one cable: they join by each other, and go on reading without the others."""
    places = {}
    for number in range(1, len(lab.away) + 1):
        places.setdefault(lab.region(number), []).append(number)
    say(f"regions: {', '.join(' '.join(map(str, numbers)) for numbers in places.values())}; the first of each votes")
    voters = [numbers[0] for numbers in places.values()]
    nodes = {voters[0]: lab.nodes[0]}

    def join(number, *more):
        nodes[number] = node = lab.node(number)
        took = node.quorate("cluster", "join", "--peer", f"{lab.nodes[0].ip}:50151", *more).seconds
        say(f"  node {number} joined in {took:.1f} s")

    for number in voters[1:]:
        join(number)
    lab.fill("regions")
    for node in nodes.values():
        node.quorate("cluster", "snapshot")
    for numbers in places.values():
        for number in numbers[1:]:
            join(number, "--learner")
            told = re.compile(rf"sending a snapshot.*target_node={nodes[number].status()['node_id']}\b")
            senders = [other for other, node in nodes.items() if told.search(node.log())]
            say(f"  its state came from node {senders}")
            assert senders and all(lab.region(sender) == lab.region(number) for sender in senders), "it came from far away"
    nodes[voters[0]].quorate("relationship", "touch", "document:regions#viewer@user:tom")
    lab.until("all have heard", lambda: all(node.reads("document:regions", None).code == 0 for node in nodes.values()))
    for region, numbers in places.items():
        say(f"{region} is cut off")
        others = [node for number, node in nodes.items() if number not in numbers]
        with lab.cut([nodes[number] for number in numbers]):
            begun = time.monotonic()
            for number in numbers:
                nodes[number].reads("document:regions")
            say(f"  its nodes read on, {time.monotonic() - begun:.1f} s later")
            lab.until("the others write", lambda: others[0].quorate(
                "relationship", "touch", f"document:{region}#viewer@user:tom", "--timeout", "3s", allowed=None).code == 0)
            time.sleep(max(0, begun + CEILING + 1 - time.monotonic()))
            late = nodes[numbers[0]].reads("document:regions", None)
            assert late.code not in (0, 3), f"it answers from a state that is older than {CEILING} s"
            say(f"  and say so once their state is too old: {late.err.strip().splitlines()[0]}")
        lab.until("all serve", lambda: all(node.quorate(
            "permission", "check", f"document:{region}", "view", "user:tom", "--consistency", "full", "--timeout", "3s",
            allowed=None).code == 0 for node in nodes.values()))


def latency(lab, _):
    """For the manual: what a write and a linearizable read take under load, and whether that is as little as is wanted."""
    table, lab.missed = latencies.measure(lab, say)
    lab.tables["latency"] = [table]


# In the order in which they may follow each other.
PARTS = {
    part.__name__: part
    for part in (idle, absence, behind, transfer, join, snapshot, cut, local_reads, refused, regions, cost, failover, latency)
}
OF_CI = ["idle", "absence", "behind", "transfer", "join", "snapshot", "cut", "local_reads"]


def write_into(file, mark, found):
    """Replaces what stands in `file` between the marks."""
    begin, end = f"<!-- {mark}: begin -->", f"<!-- {mark}: end -->"
    before, rest = file.read_text().split(begin, 1)
    file.write_text(f"{before}{begin}\n{found}\n{end}{rest.split(end, 1)[1]}")


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--binary", required=True)
    parser.add_argument("--hosts", required=True)
    parser.add_argument("--home", required=True)
    parser.add_argument("--away", nargs="+", default=["0", "60", "190", "60", "60"], help="round trips to a host with 0, in ms")
    parser.add_argument("--voters", type=int, default=3)
    parser.add_argument("--idle", type=float, default=5)
    parser.add_argument("--only", nargs="+", choices=PARTS, default=OF_CI)
    parser.add_argument("--flag", action="append", default=[], help="a flag of every node")
    parser.add_argument("--keep", action="store_true", help="wait at the end, until Enter")
    parser.add_argument("--write", type=pathlib.Path, metavar="FILE", help="where the tables of cost, failover and latency go")
    arguments = parser.parse_args()
    if "latency" in arguments.only and (arguments.away, arguments.only) != (latencies.AWAY, ["latency"]):
        parser.error(f"latency is a run of its own: --away {' '.join(latencies.AWAY)} --only latency")
    begun = time.monotonic()
    lab = Lab(arguments)
    try:
        say(f"{arguments.voters} voters, at {', '.join(arguments.away)} ms")
        # Those of `regions` join there, and `latency` forms its own clusters.
        if "latency" not in arguments.only:
            lab.form_voters(1 if "regions" in arguments.only else arguments.voters)
        for name in arguments.only:
            PARTS[name](lab, arguments.idle)
        for mark, tables in lab.tables.items():
            print(*tables, sep="\n\n")
            if arguments.write:
                write_into(arguments.write, mark, "\n\n".join(tables))
    except BaseException:
        for log in sorted(lab.home.glob("*.log")):
            print(f"--- {log.name}", *log.read_text().splitlines()[-25:], sep="\n", file=sys.stderr)
        raise
    finally:
        if arguments.keep:
            with contextlib.suppress(EOFError):
                input()
    if lab.missed:
        raise SystemExit("\n".join(f"regions: FAILS: {missed}" for missed in lab.missed))
    say(f"all is well after {time.monotonic() - begun:.0f} s")


if __name__ == "__main__":
    main()
