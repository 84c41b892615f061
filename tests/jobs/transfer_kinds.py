"""The kinds of transfers. Each takes a random job, and checks every state of its target."""

import json
import signal
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from harness import wait_for
from relationships import ALL, SCHEMA, USERS, State, random_job, restricts
from site_under_test import PATIENCE, message, text
from transfer_sides import Side, Store

MODEL = """model
  schema 1.1
type user
type team
  relations
    define member: [user, user with level, team#member]
type crew
  relations
    define member: [user, user with level, crew#member]
type folder
  relations
    define viewer: [user, user with level, team#member, crew#member]
    define view: viewer
type doc
  relations
    define parent: [folder]
    define reader: [user, user with level, team#member, user:*]
    define cleared: [user, user with level, crew#member]
    define banned: [user, user with level, team#member]
    define view: ((reader and cleared) or view from parent) but not banned
condition level(least: int) {
  least > 0
}
"""
WIDER_MODEL = MODEL.replace("reader and cleared", "reader or cleared")
LEVELS = SCHEMA.replace(": user |", ": user | user with level |") + "\ncaveat level(least int) { least > 0 }"
NO_SAFE_ORDER = "no order of writes is safe"


@dataclass
class Transfer:
    source: Side
    target: Side
    random: Random
    # A deliberate bug of the command.
    mutant: str = ""

    def states(self, has_levels: bool = False) -> tuple[State, State]:
        """With levels, some relationships of both states get a caveat that is false in one of them."""
        before, after = random_job(self.random)
        kept = sorted(it for it in before & after if it.partition("@")[2] in USERS and (not restricts(it) or self.random.random() < 0.1))
        narrowed = frozenset(self.random.sample(kept, min(len(kept), 4)) if has_levels else [])
        levels = {it: self.random.randrange(2) for it in sorted(narrowed)}
        return before - narrowed | {f"{it} {n}" for it, n in levels.items()}, after - narrowed | {f"{it} {1 - n}" for it, n in levels.items()}

    def shuffled(self, state: State) -> list[str]:
        """The restrictions last, which is the worst order."""
        return sorted(self.random.sample(sorted(state), len(state)), key=restricts)

    def succeed(self, side: Side, *words: str) -> subprocess.CompletedProcess[str]:
        ran = side.run(*words, mutant=self.mutant)
        assert ran.returncode == 0, ran
        return ran


def judge(store: Store, job: Callable[[], object], wanted: State) -> None:
    first = store.now()
    job()
    assert store.stored() == wanted, store.stored() ^ wanted
    store.require_only(first, store.allowed(first) | store.allowed(store.now()))


def overwritten(before: State, written: State) -> State:
    return frozenset({it.partition(" ")[0]: it for it in [*before, *written]}.values())


def file_line(line: str) -> str:
    relationship, _, least = line.partition(" ")
    return relationship + (f'[level:{{"least":{least}}}]' if least else "")


# Imports


def bulk_import(transfer: Transfer) -> None:
    before, after = transfer.states()
    store = transfer.target.new_store(SCHEMA)
    store.change(before)
    new = transfer.shuffled(after - before)

    def send(lines: list[str]) -> str:
        return json.dumps(list(store.stream("/v1/relationships/importbulk", *({"relationships": [message(it)]} for it in lines))))

    def job() -> None:
        refusal = send([*new[:-1], "doc:a#baned@user:a", new[-1]])
        assert '"relationships_loaded": "0"' in refusal and store.stored() == before, refusal
        answer = send(new)
        assert f'"numLoaded": "{len(new)}"' in answer, answer

    judge(store, job, before | after)


def import_with_replacements(transfer: Transfer) -> None:
    """The file also has grants that its last lines take back. Half of all stores have no relation that restricts."""
    before, after = transfer.states(has_levels=True)
    store = transfer.target.new_store(transfer.random.choice([LEVELS, LEVELS.replace(" - banned", "")]))
    before = transfer.random.choice([before, before, frozenset()])
    store.change(before)
    taken_back = transfer.random.sample([it for it in ALL if it.partition("@")[2] in USERS and not restricts(it)], 8)
    last = frozenset(f"{it} 0" for it in taken_back)
    lines = [*transfer.shuffled(after - before | frozenset(taken_back)), *sorted(last)]
    file = transfer.target.file("import.txt", "\n".join(map(file_line, lines)))
    judge(store, lambda: store.command("relationship", "import", file), overwritten(overwritten(before, after - before), last))


def revocation_during_import(transfer: Transfer) -> None:
    """An import that has read a line does not undo a later revocation, whether it has staged that line or holds it back."""
    side, store = transfer.target, transfer.target.new_store(SCHEMA)
    revoked = frozenset(["doc:a#reader@user:a", "team:a#member@user:a"])
    store.change(revoked)
    applied = side.figures(0)["quorate_entries_applied_total"]
    fillers = [[f"doc:{kind}{number}#{kind}@user:b" for number in range(9)] for kind in ("reader", "banned")]
    command = [side.binary, "relationship", "import", "-", "--format=lines", "--json", f"--store={store.id}", f"--endpoint={side.address}"]
    with subprocess.Popen(command, env=side.environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as client:
        assert client.stdin
        print(*fillers[0], *sorted(revoked), *fillers[1], sep="\n", file=client.stdin, flush=True)
        # Each of the two jobs begins with a log entry, and both lines are read after two more.
        wait_for("the import has staged three batches", lambda: side.figures(0)["quorate_entries_applied_total"] >= applied + 5, PATIENCE)
        assert store.stored() == revoked
        store.change(frozenset(), revoked)
        client.stdin.close()
        assert client.wait(PATIENCE) == 0
    assert store.stored() == frozenset(fillers[0] + fillers[1])


def revocation_before_staging(transfer: Transfer, last_lines: list[str]) -> None:
    """Nor does it undo a revocation of a line that it has not staged yet. But it keeps its other bans, and renews what has expired."""
    side = transfer.target
    store = side.new_store("use expiration\n" + SCHEMA.replace(": user |", ": user | user with expiration |"))
    grant, member, expiring = "doc:a#reader@user:a", "team:a#member@user:a", "doc:b#reader@user:a"
    store.change(frozenset([grant, member]))
    store.command("relationship", "write", f"{expiring}[expiration:2001-01-01T00:00:00Z]")
    # More than a pipe holds, so the import has begun once they are sent.
    fillers = [f"doc:{'x' * 1000}{number}#reader@user:b" for number in range(4)] * 100
    command = [side.binary, "relationship", "import", "-", "--format=lines", "--json", f"--store={store.id}", f"--endpoint={side.address}"]
    with subprocess.Popen(command, env=side.environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as client:
        assert client.stdin
        print(grant, *fillers, sep="\n", file=client.stdin, flush=True)
        store.change(frozenset(), frozenset([grant, member]))
        client.communicate("\n".join([expiring, *last_lines]), PATIENCE)
        assert client.returncode == 0
    assert store.stored() == frozenset([*fillers, expiring, *last_lines]) - {member}


def revocation_in_a_slow_pipe(transfer: Transfer) -> None:
    """Nor does it undo a revocation that comes before its first batch is full."""
    side, store = transfer.target, transfer.target.new_store(SCHEMA)
    revoked, others = "doc:a#reader@user:a", [f"doc:{number}#reader@user:b" for number in range(9)]
    store.change(frozenset([revoked]))
    applied = side.figures(0)["quorate_entries_applied_total"]
    command = [side.binary, "relationship", "import", "-", "--format=lines", "--json", f"--store={store.id}", f"--endpoint={side.address}"]
    with subprocess.Popen(command, env=side.environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as client:
        assert client.stdin
        print(revoked, file=client.stdin, flush=True)
        wait_for("both jobs have begun", lambda: side.figures(0)["quorate_entries_applied_total"] >= applied + 2, PATIENCE)
        store.change(frozenset(), frozenset([revoked]))
        client.communicate("\n".join(others), PATIENCE)
        assert client.returncode == 0
    assert store.stored() == frozenset(others)


def deleted_user_during_import(transfer: Transfer) -> None:
    """Deleting a user drops her staged ban, and so must drop the grants that the import reads or writes later."""
    side, store = transfer.target, transfer.target.new_store(SCHEMA)
    bans = [f"doc:{number}#banned@user:b" for number in range(9)]
    applied = side.figures(0)["quorate_entries_applied_total"]
    command = [side.binary, "relationship", "import", "-", "--format=lines", "--json", f"--store={store.id}", f"--endpoint={side.address}"]
    with subprocess.Popen(command, env=side.environment, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as client:
        assert client.stdin
        print("doc:a#banned@user:a", *bans, sep="\n", file=client.stdin, flush=True)
        wait_for("the import has staged the ban", lambda: side.figures(0)["quorate_entries_applied_total"] >= applied + 3, PATIENCE)
        store.command("relationship", "delete-object", "user:a", "--yes")
        client.communicate("doc:a#reader@user:a\nteam:a#member@user:a\ndoc:a#reader@user:b", PATIENCE)
        assert client.returncode == 0
    assert store.stored() == frozenset([*bans, "doc:a#reader@user:b"])


def deletion_by_several_filters(transfer: Transfer) -> None:
    before, _ = transfer.states()
    store = transfer.target.new_store(SCHEMA)
    store.change(before)
    named = transfer.shuffled(frozenset(it for it in before if it.startswith("doc:")))[::-1]
    judge(store, lambda: store.command("relationship", "delete", "--skip-owned", *named), before - frozenset(named))


# Migrations in SpiceDB's protocol


def following(original: Store) -> list[str]:
    state = original.side.folder / f"{original.id}.json"
    return ["migrate", "from-spicedb", f"--from={original.side.address}", f"--from-store={original.id}", f"--state={state}"]


def migration(transfer: Transfer) -> None:
    """Replaces what the target has, from a running source and from a backup."""
    before, after = transfer.states()
    original, copy = transfer.source.new_store(SCHEMA), transfer.target.new_store(SCHEMA)
    original.change(after)
    backup = str(transfer.source.folder / f"{original.id}.zedbackup")
    original.command("migrate", "to-backup", backup)
    for words in following(original), ["migrate", "from-backup", backup]:
        copy.become(before)
        judge(copy, partial(copy.command, *words, "--replace"), after)


def followed_job(transfer: Transfer) -> None:
    """The source publishes a job in many writes, and may fail its own queries meanwhile."""
    before, after = transfer.states()
    original, copy = transfer.source.new_store(SCHEMA), transfer.target.new_store(SCHEMA)
    original.change(before)
    words = following(original)
    copy.command(*words)
    original.command("relationship", "import", transfer.source.file("import.txt", "\n".join(transfer.shuffled(after - before))))
    judge(copy, lambda: copy.command(*words), before | after)


def large_transaction(transfer: Transfer) -> None:
    """One write of the source that the target needs several for: the deletion of a document, whose bans come first."""
    original, copy = transfer.source.new_store(SCHEMA), transfer.target.new_store(SCHEMA)
    own = [f"doc:a#{relation}@user:a" for relation in ("banned", "cleared", "reader")]
    original.change(frozenset(own + [f"doc:a#banned@user:u{number}" for number in range(997)]))
    original.change(frozenset(f"doc:a#banned@user:v{number}" for number in range(10)))
    words = following(original)
    copy.command(*words)
    original.command("relationship", "delete", "--resource-type=doc", "--yes")
    judge(copy, lambda: copy.command(*words), frozenset())


# Copies in OpenFGA's protocol


class OpenfgaCopy:
    """The target stands in for an OpenFGA server if the store is exported."""

    def __init__(self, transfer: Transfer, is_export: bool) -> None:
        self.transfer, self.is_export = transfer, is_export
        self.original = transfer.source.new_store(MODEL)
        state = f"{transfer.source.folder}/{self.original.id}"
        self.side = transfer.source if is_export else transfer.target
        to = ["to-openfga", f"--to={transfer.target.address}", f"--ids={state}.json"]
        self.words = ["migrate", *(to if is_export else ["from-openfga", f"--from={transfer.source.address}", f"--state={state}"])]
        self.words += [f"--only={self.original.id}", "--json"]
        report = json.loads(transfer.succeed(self.side, *self.words).stdout)["stores"][0]
        self.copy = Store(transfer.target, report.get("new_id", self.original.id))

    def run(self) -> str:
        return self.transfer.succeed(self.side, *self.words).stderr

    def judge(self, change: Callable[[], object], copy: Callable[[], str]) -> None:
        """`copy` returns the command's messages. An export may pass through other states, but only if it says so."""
        there, here, before = self.original.now(), self.copy.now(), self.copy.stored()
        change()
        has_warned = NO_SAFE_ORDER in copy()
        after = self.original.stored()
        assert self.copy.stored() == after, self.copy.stored() ^ after
        touched = {text(it["relationship"]) for revision in self.copy.revisions(here) for it in revision["updates"]}
        assert touched == {it.partition(" ")[0] for it in before ^ after}, "a tuple was touched that had not changed"
        assert self.is_export or not has_warned, "a cluster can stage any difference"
        assert not has_warned or any(map(restricts, before ^ after)), "grants always have a safe order"
        if not has_warned:
            self.copy.require_only(here, self.original.ever_allowed(there))


def openfga_runs(transfer: Transfer, is_export: bool) -> None:
    """A first run, and a repeated one."""
    copying = OpenfgaCopy(transfer, is_export)
    for state in transfer.states(has_levels=True):
        copying.judge(partial(copying.original.become, state), copying.run)


def openfga_models(transfer: Transfer, is_export: bool, follows: bool) -> None:
    """Grants end and a ban begins, and only then a model gives their relations more effect."""
    copying, side = OpenfgaCopy(transfer, is_export), transfer.source if is_export else transfer.target
    grants = frozenset(f"doc:{doc}#reader@{user}" for doc in "ab" for user in USERS)
    copying.original.change(grants)
    copying.run()

    def change() -> None:
        copying.original.change(frozenset(["doc:b#banned@user:a"]), frozenset(it for it in grants if it.startswith("doc:a")))
        copying.original.write_schema(WIDER_MODEL)
        copying.original.change(frozenset(["doc:b#cleared@user:b"]))

    if not follows:
        return copying.judge(change, copying.run)
    side.spawn("follower", [side.binary, *copying.words, "--follow", f"--endpoint={side.address}"])
    side.await_output("follower", "following the changes")
    side.processes["follower"].send_signal(signal.SIGSTOP)

    def follow() -> str:
        side.processes["follower"].send_signal(signal.SIGCONT)
        wait_for("the copy has caught up", lambda: copying.copy.stored() == copying.original.stored(), PATIENCE)
        side.kill("follower")
        return ""

    return copying.judge(change, follow)


def export_of_incomplete_store(transfer: Transfer) -> None:
    created = Store(transfer.source, "default").post("/quorate/v1/stores/create", {"incomplete": True})
    store = created["store"]["id"]
    for words in ["migrate", "to-backup", "half.zedbackup"], ["relationship", "read", "--all"]:
        ran = transfer.source.run(*words, f"--store={store}")
        assert ran.returncode == 1 and "is incomplete" in ran.stderr, ran
