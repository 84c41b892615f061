"""A primary, its copy and their migration; the steps of a history, and the checks of every answer."""

import random
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from harness import KEY, wait_for
from history import (
    DOCUMENTS,
    ENTRY_CHANGES,
    PAIRS,
    SCHEMAS,
    USERS,
    Entry,
    History,
    Pair,
    Relationship,
    State,
    Violation,
    schema_text,
)
from region import Region, index_of, with_index

SUSPENDABLE = USERS[:2]
FULL: dict[str, object] = {"fullyConsistent": True}


def at_least(*zookies: str) -> dict[str, object]:
    return {"atLeastAsFresh": {"token": ",".join(zookies)}}


class World:
    def __init__(self, primary: Region, copy: Region, seed: int) -> None:
        self.primary, self.copy, self.random = primary, copy, random.Random(seed)
        self.history = History()
        # The last entry that the copy was seen to have, and a zookie of the copy from then.
        self.settled, self.audited = 0, ""
        # Those who may be suspended at the copy alone.
        self.local: set[str] = set()
        # Zookies of states that a failback has discarded.
        self.lost: list[str] = []
        self.answers = 0

    # Changes at the primary

    def begin(self) -> None:
        self.change(State(), "the first schema", self.write_schema)
        self.toggle(self.random.sample(self.possible(), 30))
        self.copy.run("store read-only default --max-silence off")
        with self.reader():
            self.start_migration()
            self.settle()

    def change(self, state: State, what: str, send: Callable[[], str], is_job: bool = False) -> None:
        entry = Entry(state, what, is_job)
        self.history.entries.append(entry)
        entry.zookie = send()

    def write_schema(self) -> str:
        return str(self.primary.insist("/v1/schema/write", {"schema": schema_text(self.history.state.schema)})["writtenAt"]["token"])

    def possible(self) -> list[Relationship]:
        return [Relationship(document, it, user) for document, user in PAIRS for it in SCHEMAS[self.history.state.schema][0]]

    def toggle(self, relationships: Iterable[Relationship]) -> None:
        changed, before = frozenset(relationships), self.history.state
        touched, deleted = changed - before.relationships, changed & before.relationships
        what = " ".join([*(f"+{it}" for it in sorted(touched)), *(f"-{it}" for it in sorted(deleted))])
        if changed:
            self.change(before.toggle(changed), what, lambda: self.primary.write(touched, deleted), len(changed) > ENTRY_CHANGES)

    def write(self) -> None:
        self.toggle(self.random.sample(self.possible(), self.random.randint(1, ENTRY_CHANGES)))

    def grant(self, pair: Pair) -> None:
        viewer, ban = (Relationship(pair[0], relation, pair[1]) for relation in ["viewer", "banned"])
        self.toggle({viewer} - self.history.state.relationships | {ban} & self.history.state.relationships)

    def revoke(self, pair: Pair) -> None:
        held = self.history.state.relationships
        self.toggle(it for it in held if (it.document, it.user) == pair and it.relation != "banned")

    def any_pair(self) -> Pair:
        """One whose user is never suspended."""
        return self.random.choice(DOCUMENTS), self.random.choice(USERS[len(SUSPENDABLE) :])

    def large_transaction(self) -> None:
        """Changes all relationships of some pairs together, as a grant with its ban."""
        pairs = self.random.sample(PAIRS, 6)
        self.toggle(it for it in self.possible() if (it.document, it.user) in pairs)

    def change_schema(self) -> None:
        """A wider schema follows a revocation, and a removed relation the deletion of its relationships."""
        schema = self.random.choice([name for name in SCHEMAS if name != self.history.state.schema])
        guests = sorted(it for it in self.history.state.relationships if it.relation == "guest")
        self.toggle(guests if schema == "small" else guests[:ENTRY_CHANGES])
        self.change(replace(self.history.state, schema=schema), f"the schema {schema}", self.write_schema)

    def suspend_or_resume(self) -> None:
        """A grant follows a suspension, and a revocation precedes a resumption."""
        user, document = self.random.choice(SUSPENDABLE), self.random.choice(DOCUMENTS)
        is_suspended = user in self.history.state.suspended
        line = f"subject resume user:{user}" if is_suspended else f"subject suspend user:{user} --reason test --no-wait"
        if is_suspended:
            self.revoke((document, user))
        state = self.history.state
        self.change(replace(state, suspended=state.suspended ^ {user}), line, lambda: str(self.primary.run(line)["zookie"]))
        if not is_suspended:
            self.grant((document, user))

    def changes(self) -> None:
        for step in self.random.sample([self.write, self.write, self.large_transaction, self.change_schema, self.suspend_or_resume], 5):
            step()

    # The migration

    def migration(self, flags: str = "") -> str:
        return f"migrate from-spicedb --schema-changes apply --from {self.primary.linked()} --from-key {KEY} {flags}"

    def start_migration(self) -> None:
        line = f"{self.migration()} --follow --state {self.copy.name}.json --key {KEY} --endpoint {self.copy.linked()}"
        self.copy.spawn("migration", [self.copy.binary, *line.split()], cwd=self.copy.folder)

    # Checks

    @contextmanager
    def reader(self, before: State | None = None) -> Iterator[None]:
        """Within the block, the copy is asked all the time, with and without zookies. It may still have the state `before`."""
        is_done, failures, choice = threading.Event(), list[BaseException](), random.Random(self.random.random())

        def read() -> None:
            while not is_done.wait(0.01):
                oldest, number = self.settled, choice.choice(self.copy.numbers)
                at = choice.randint(oldest, self.history.last)
                zookie = self.history.entries[at].zookie if choice.random() < 0.5 else ""
                allowed = self.copy.allowed(number, at_least(zookie) if zookie else FULL, timeout=1)
                if allowed is None or (before and not zookie and allowed == before.allowed):
                    continue
                try:
                    self.history.explain(allowed, at if zookie else oldest, self.local, f"the copy, asked with {zookie or 'no zookie'},")
                except Violation as violation:
                    return failures.append(violation)
                self.answers += 1

        thread = threading.Thread(target=read)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()
            if failures:
                raise failures[0]

    def settle(self) -> None:
        """Waits as an operator does. Then the copy's nodes and its edge answer as the primary does."""
        newest = self.history.entries[-1].zookie

        def is_enforced() -> bool:
            if (status := self.copy.processes["migration"].poll()) is not None:
                raise Violation(f"the migration has ended with {status}: {self.copy.log('migration').read_text()[-600:]}")
            return self.copy.attempt(f"edge wait {newest}").returncode == 0

        wait_for("the copy has the last change", is_enforced, 120, 0.1)
        for number in self.copy.numbers:
            self.expect_newest(self.copy, number, {"minimizeLatency": True})
        pair = self.any_pair()
        is_allowed = wait_for("the edge answers", lambda: {self.copy.edge_allows(pair, newest)} - {None})
        if is_allowed != {pair in self.history.state.allowed}:
            raise Violation(f"the copy's edge answers {is_allowed} for {pair}")
        self.audit()
        self.settled = self.history.last

    def expect_newest(self, region: Region, number: int, consistency: dict[str, object]) -> None:
        [allowed] = wait_for(f"{region.name} answers", lambda: {region.allowed(number, consistency)} - {None})
        assert allowed is not None
        self.history.explain(allowed, self.history.last, self.local if region is self.copy else (), region.name)
        self.answers += 1

    def audit(self) -> None:
        """Checks every state that the copy has had since the last audit, however briefly."""
        since, self.audited = self.audited, self.copy.newest()
        # A later suspension also denies in an earlier state.
        suspended = self.local.union(*(entry.state.suspended for entry in self.history.entries[self.settled :]))
        oldest, answers = self.settled, self.answers
        for index in range(index_of(since or self.audited), index_of(self.audited) + 1):
            allowed = self.copy.allowed(0, {"atExactSnapshot": {"token": with_index(self.audited, index)}})
            if allowed is not None:
                oldest = self.history.explain(allowed, oldest, suspended, f"the copy's state at index {index}")
                self.answers += 1
        assert self.answers > answers, "the copy answers no query about an exact state"

    def expect_refusal(self, region: Region, zookies: list[str], why: str) -> None:
        answers = [region.allowed(self.random.choice(region.numbers), at_least(*zookies))]
        if answers != [None] or region.edge_allows(self.any_pair(), ",".join(zookies)) is not None:
            raise Violation(f"{'a node' if answers != [None] else 'the edge'} of {region.name} answers with a zookie {why}")

    def expect_no_false_comfort(self, pair: Pair) -> None:
        """A copy that is cut off reports no revocation as enforced, and gives no zookie for content."""
        if self.copy.attempt(f"edge wait {self.history.entries[-1].zookie}", "1s").returncode == 0:
            raise Violation("the copy reports a zookie as enforced that it has not reached")
        ran = self.copy.attempt(f"permission check doc:{pair[0]} view user:{pair[1]} --content-change")
        if ran.returncode == 0 or self.primary.linked() not in ran.stderr:
            raise Violation(f"the copy does not send a content-change check to its primary: {ran}")

    def check_lost_zookies(self) -> None:
        for region in (self.primary, self.copy) if self.lost else ():
            # Once alone, and once beside a later zookie.
            for zookies in [self.random.choice(self.lost)], [self.lost[-1], self.history.entries[-1].zookie]:
                self.expect_refusal(region, zookies, "of a discarded change")

    # Steps of a history

    def busy(self) -> None:
        with self.reader():
            self.changes()
            self.settle()

    def cut(self) -> None:
        pair = self.any_pair()
        self.grant(pair)
        self.settle()
        with self.reader():
            for link in self.primary.links:
                link.cut()
            self.changes()
            self.revoke(pair)
            if self.copy.allowed(0, at_least(self.history.entries[-1].zookie)) is not None:
                raise Violation("the copy answers with a zookie that it has not reached")
            self.expect_no_false_comfort(pair)
            for link in self.primary.links:
                link.is_up = True
            self.settle()

    def catch_up(self) -> None:
        """The copy gets the orders that are easiest to get wrong, all at once."""
        (document, user), other = self.any_pair(), self.random.choice(USERS[len(SUSPENDABLE) :])
        guest = Relationship(document, "guest", user)
        self.change(replace(self.history.state, schema="narrow"), "the schema narrow", self.write_schema)
        self.toggle({it for it in self.history.state.relationships if (it.document, it.user) == (document, user)} ^ {guest})
        self.toggle({guest} - self.history.state.relationships)
        self.settle()
        with self.reader():
            self.copy.kill("migration")
            self.toggle([guest])
            self.change(replace(self.history.state, schema="wide"), "the schema wide", self.write_schema)
            # Each grant comes and goes with its ban, so neither may arrive alone.
            banned = {Relationship(it, relation, other) for it in DOCUMENTS for relation in ["viewer", "banned"]}
            self.toggle(it for it in self.history.state.relationships if it.user == other)
            self.toggle(banned)
            self.toggle(banned)
            self.start_migration()
            self.settle()

    def kill_migration(self) -> None:
        with self.reader():
            self.changes()
            self.copy.kill("migration")
            self.changes()
            self.start_migration()
            self.settle()

    def kill_node(self) -> None:
        region = self.random.choice([self.primary, self.copy])
        number = self.random.choice(region.numbers)
        with self.reader():
            self.changes()
            region.kill(number)
            if region is self.copy or len(region.numbers) > 1:
                self.write()
            region.start(number)
            region.await_ready(number)
            self.settle()

    def delay_a_step(self) -> None:
        """A grant of a migration that has died arrives after its successor has copied the revocation."""
        pair = self.any_pair()
        self.revoke(pair)
        self.settle()
        with self.reader():
            for link in self.copy.links:
                link.delay(pair[1].encode())
            self.grant(pair)
            wait_for("the grant is on its way", lambda: any(link.holds.is_set() for link in self.copy.links))
            self.copy.kill("migration")
            for link in self.copy.links:
                link.marker = b""
            self.revoke(pair)
            self.start_migration()
            self.settle()
            for link in self.copy.links:
                link.released.set()
            self.toggle([Relationship(pair[0], "viewer", SUSPENDABLE[0])])
            self.settle()

    def switch_over(self) -> None:
        """The manual's promotion while the primary runs, and its refill, which finds nothing that was not copied."""
        self.changes()
        self.settle()
        self.promote([])
        self.refill("")

    def fail_over(self) -> None:
        """The copy is promoted without the last changes. The former primary's revocations are repeated, or discarded too."""
        revoked, granted = (DOCUMENTS[0], USERS[-1]), (DOCUMENTS[1], USERS[-1])
        self.grant(revoked)
        self.revoke(granted)
        self.settle()
        self.copy.kill("migration")
        self.suspend_or_resume()
        self.toggle(self.random.sample([it for it in self.possible() if it.user != USERS[-1]], 8))
        self.revoke(revoked)
        self.grant(granted)
        uncopied = self.history.entries[self.settled + 1 :]
        del self.history.entries[self.settled + 1 :]
        copied, former = self.history.state, uncopied[-1].state
        self.promote(uncopied)

        stopped = self.copy.attempt(self.migration("--replace --state stopped.json"))
        if stopped.returncode == 0 or f"delete doc:{revoked[0]}#viewer@user:{revoked[1]}" not in stopped.stdout + stopped.stderr:
            raise Violation(f"the refill does not stop and name the revocation that was never copied: {stopped}")
        flags = "--discard-uncopied"
        if self.random.random() < 0.5:
            flags += " --repeat-revocations"
            changed = {it for entry in uncopied for it in entry.state.relationships ^ copied.relationships}
            self.history.entries.append(Entry(copied.with_revocations(copied, former, changed), "the repetition", is_job=True))
        self.lost.append(uncopied[-1].zookie)
        self.refill(flags, former)

    def promote(self, uncopied: list[Entry]) -> None:
        self.copy.run("store promote default")
        if "migration" in self.copy.processes:
            self.copy.kill("migration")
        self.primary, self.copy = self.copy, self.primary
        self.expect_newest(self.primary, 0, at_least(self.history.entries[-1].zookie))
        for entry in uncopied[:1] + uncopied[-1:]:
            self.expect_refusal(self.primary, [entry.zookie], "that it had not reached when it was promoted")
        self.copy.run("store read-only default --max-silence off")

    def refill(self, flags: str, former: State | None = None) -> None:
        """Turns the former primary into a copy."""
        before = former or self.history.state
        self.local |= before.suspended
        (self.copy.folder / f"{self.copy.name}.json").unlink(missing_ok=True)
        self.settled, self.audited = self.history.last, ""
        # Until it is refilled, the former primary answers its own zookies from its own state.
        self.history.entries[-1].zookie = ""
        with self.reader(before):
            ran = self.copy.attempt(self.migration(f"--replace --state {self.copy.name}.json {flags}"))
        if ran.returncode != 0:
            raise Violation(f"the refill fails: {ran}")
        self.history.entries[-1].zookie = self.primary.newest()
        self.expect_newest(self.primary, 0, FULL)
        self.start_migration()
        self.settle()
        # The former primary's own suspensions stay, until an operator ends it.
        while self.local:
            self.copy.run(f"subject resume user:{self.local.pop()}")
        self.audited = ""
        self.settle()
