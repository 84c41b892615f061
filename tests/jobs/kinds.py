"""The kinds of jobs. Each function brings the store into a random state, and has `Site.judge` run a job from there."""

import json
import threading
import zlib
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass
from http.client import HTTPException
from random import Random
from subprocess import CalledProcessError

from harness import call, wait_for
from relationships import ALL, PEOPLE, USERS, State, parts, random_job, restricts
from site_under_test import PATIENCE, Json, Site
from slow_link import Link

SCIM_TOKEN = "0123456789abcdef0123456789abcdef"
CORE = "urn:ietf:params:scim:schemas:core:2.0"


@dataclass
class Trial:
    site: Site
    random: Random
    # Who dies in the middle of the job: "", "client" or "node".
    victim: str

    def interrupt(self, begin: Callable[[], object], is_over: Callable[[], object]) -> None:
        """Begins a job. A client dies once it has sent a few relationships, and a node once it has written the first."""
        site, link = self.site, self.site.clients_link
        if self.victim == "client":
            link.cut_after(self.random.randrange(3, 10))
            begin()
            wait_for("a part of the job is sent", lambda: link.is_cut.is_set() or is_over(), PATIENCE)
            site.stop_client()
            link.cut_after(None)
            return
        node, revisions = site.processes[0], site.stream("/v1/watch", {"optionalStartCursor": {"token": site.mark()}})

        def kill() -> None:
            with suppress(OSError, HTTPException):
                next(revisions, None)
            node.kill()

        threading.Thread(target=kill, daemon=True).start()
        begin()
        # Each call fails once the node is dead.
        with suppress(OSError, HTTPException, CalledProcessError):
            wait_for("a part of the job is written", lambda: node.poll() is not None or is_over(), PATIENCE)
        site.stop_client()
        site.restart_node()

    def run(self, *words: str, source: str = "") -> None:
        """Runs a command to its end, after one attempt that the victim does not survive."""
        site = self.site

        def has_ended() -> bool:
            if source:
                confirm(site, source)
            return site.processes["client"].poll() is not None

        if self.victim:
            self.interrupt(lambda: site.start_client(*words), has_ended)
        client = site.start_client(*words)
        wait_for(f"{words} ends", has_ended, PATIENCE)
        # The first attempt may have removed its source already.
        assert client.returncode == 0 or (self.victim and "UNKNOWN_SOURCE" in site.log_tails()), words


def confirm(site: Site, name: str) -> bool:
    """Confirms a removal if the source waits for that. Returns whether the source has nothing to do."""
    listed = site.command(0, "connect", "sources", "list", "--json").splitlines()
    source = next((it for it in map(json.loads, listed) if it["name"] == name), None)
    if source and source["unconfirmed"]:
        # An earlier confirmation may have taken effect meanwhile.
        with suppress(CalledProcessError):
            site.command(0, "connect", "sources", "confirm", name)
    return source is not None and source["state"] == "following"


def remove_source(trial: Trial, name: str) -> None:
    trial.site.stop_client()
    left = frozenset(it for it in trial.site.stored() if name == "idp" and not it.startswith("team:"))
    trial.site.judge(lambda: trial.run("connect", "sources", "remove", name), left)


# Commands


def import_file(trial: Trial, is_misspelled: bool = False) -> None:
    site = trial.site
    before, after = random_job(trial.random)
    site.change(before, site.stored())
    lines = sorted(trial.random.sample(sorted(after - before), len(after - before)), key=restricts)

    def job() -> None:
        if is_misspelled:
            file = site.write("import.txt", "\n".join([*lines[:-1], "doc:a#baned@user:a", *lines[-1:]]))
            assert site.start_client("relationship", "import", file, "--batch=3").wait(PATIENCE) != 0
        trial.run("relationship", "import", site.write("import.txt", "\n".join(lines)), "--batch=3")

    site.judge(job, before | after)


def delete_in_steps(trial: Trial) -> None:
    before, _ = random_job(trial.random)
    trial.site.change(before, trial.site.stored())
    flag, at, value = trial.random.choice([("resource-type", 0, "doc"), ("subject-type", 3, "user")])
    words = ["relationship", "delete", f"--{flag}={value}", "--in-steps", "--yes"]
    if flag == "subject-type":
        words.append("--relation=member")
    left = frozenset(it for it in before if parts(it)[at] != value or (at == 3 and parts(it)[2] != "member"))
    trial.site.judge(lambda: trial.run(*words), left)


def delete_beside_import(trial: Trial) -> None:
    """An import writes its grants after a deletion has read the import's bans. Everybody is banned in the import."""
    site = trial.site
    before = frozenset(it for it in random_job(trial.random)[0] if not it.startswith("doc:"))
    site.change(before, site.stored())
    bans, readers, cleared = ([f"doc:{doc}#{it}@{user}" for doc in "ab" for user in USERS] for it in ("banned", "reader", "cleared"))
    file = site.write("import.txt", "\n".join(bans + readers + cleared))
    has_banned, may_grant = threading.Event(), threading.Event()

    def hold_grants() -> None:
        has_banned.set()
        may_grant.wait(PATIENCE)

    def finish_import() -> None:
        may_grant.set()
        site.processes["import"].wait(PATIENCE)

    def job() -> None:
        with closing(Link(site.clients[0], is_slow=False)) as link:
            link.pause_after(len(bans), hold_grants)
            site.spawn("import", [site.binary, "relationship", "import", file, "--batch=3", link.endpoint])
            assert has_banned.wait(PATIENCE) and site.stored() == before | frozenset(bans)
            site.clients_link.pause_after(0, finish_import)
            assert site.start_client("relationship", "delete", "--resource-type=doc", "--in-steps", "--yes").wait(PATIENCE) == 0

    # The import's bans are an effect of their own, so only the permission counts.
    site.judge(job, before, ignored=lambda query: query[1] == "banned")


# JSON lines


class Files:
    def __init__(self, site: Site) -> None:
        self.site, self.version = site, 0
        relations = sorted({"{0}#{2}".format(*parts(it)) for it in ALL})
        site.write("lines.toml", f'source = "lines"\nrelations = {json.dumps(relations)}')
        site.change(frozenset(["mark:files#maker@user:a"]), site.stored())

    def load(self, trial: Trial, state: State, absent: State = frozenset()) -> None:
        """Lines delete the rows that are `absent`; other rows that the state lacks are left to the sweep."""
        self.version += 1
        rows = trial.random.sample(sorted(state | absent), len(state | absent))
        lines = (json.dumps({"key": it, "version": self.version, "relationships": [it] * (it in state)}) + "\n" for it in rows)
        file = self.site.write("all.jsonl", "".join(lines))
        trial.run("connect", "run", "lines.toml", f"--source={file}", "--full", "--name=one", source="lines")

    def prepare(self, trial: Trial) -> State:
        before, after = random_job(trial.random)
        self.load(Trial(self.site, trial.random, ""), before, frozenset(ALL))
        return after

    def full_file(self, trial: Trial) -> None:
        after = self.prepare(trial)
        self.site.judge(lambda: self.load(trial, after), after)

    def removal(self, trial: Trial) -> None:
        self.prepare(trial)
        remove_source(trial, "lines")


# PostgreSQL


def shape(relationship: str) -> str:
    """The template that gives the relationship. Teams are joined."""
    resource_type, _, relation, subject_type, subject, subject_relation = parts(relationship)
    resource = "{resource -> teams.slug}" if resource_type == "team" else "{resource}"
    subject = "*" if subject == "*" else "{subject -> teams.slug}" if subject_type == "team" else "{subject}"
    return f"{resource_type}:{resource}#{relation}@{subject_type}:{subject}#{subject_relation}".removesuffix("#")


class Database:
    SHAPES = tuple(sorted(set(map(shape, ALL))))
    TABLES = ("first_rows", "second_rows")

    def __init__(self, site: Site) -> None:
        self.site, self.sql = site, site.postgres.sql
        self.state: State = frozenset()
        self.ids = {"a": "a", "b": "b"}
        self.sql("CREATE TABLE teams (id text PRIMARY KEY, slug text); INSERT INTO teams VALUES ('a', 'a'), ('b', 'b')")
        self.sql("SELECT pg_replication_origin_create('quorate')")
        mapping = 'source = "db"\n'
        for table in self.TABLES:
            self.sql(f"CREATE TABLE {table} (id serial PRIMARY KEY, shape int, resource text, subject text)")
            entries = ", ".join(f'{{ relationship = "{it}", when = "shape == {at}" }}' for at, it in enumerate(self.SHAPES))
            mapping += f"tables.{table}.relationships = [{entries}]\n"
        site.write("db.toml", mapping)
        site.stop_client()
        site.change(frozenset(["mark:database#maker@user:a"]), site.stored())

    def statements(self, random: Random, deleted: State, inserted: State) -> list[str]:
        """In a random order, except that a row is deleted before it is inserted again."""

        def row(relationship: str) -> tuple[str, str]:
            resource_type, resource, _, subject_type, subject, _ = parts(relationship)
            ids = [self.ids[it] if kind == "team" else it for kind, it in [(resource_type, resource), (subject_type, subject)]]
            values = f"({self.SHAPES.index(shape(relationship))}, '{ids[0]}', '{ids[1]}')"
            return self.TABLES[zlib.crc32(values.encode()) % 2], values

        deletions = ["DELETE FROM {} WHERE (shape, resource, subject) = {}".format(*row(it)) for it in sorted(deleted)]
        insertions = ["INSERT INTO {} (shape, resource, subject) VALUES {}".format(*row(it)) for it in sorted(inserted)]
        groups = [deletions, insertions] if deleted & inserted else [deletions + insertions]
        return [statement for group in groups for statement in random.sample(group, len(group))]

    def commit(self, statements: list[str], state: State) -> None:
        self.sql("; ".join(["BEGIN", *statements, "COMMIT"]))
        self.state = state

    def changes(self, random: Random, state: State) -> list[str]:
        return self.statements(random, self.state - state, state - self.state)

    def start(self, *flags: str) -> None:
        self.site.stop_client()
        self.site.start_client("connect", "run", "db.toml", f"--source={self.site.postgres.url}", "--name=one", *flags)

    def has_caught_up(self) -> bool:
        return confirm(self.site, "db") and self.site.stored() == self.state

    def catch_up(self) -> None:
        if "client" not in self.site.processes:
            self.start()
        lsn = self.sql("SELECT pg_current_wal_insert_lsn()")
        wait_for("the cluster has the rows of the database", self.has_caught_up, PATIENCE)
        self.site.command(0, "connect", "wait", "db", f"--lsn={lsn}", f"--timeout={PATIENCE}s")

    def prepare(self, trial: Trial) -> State:
        before, after = random_job(trial.random)
        self.commit(self.changes(trial.random, before), before)
        self.catch_up()
        return after

    def judge(self, trial: Trial, begin: Callable[[], None], after: State, is_idle: bool = False) -> None:
        def job() -> None:
            if trial.victim:
                trial.interrupt(begin, lambda: trial.victim == "node" if is_idle else self.has_caught_up())
            else:
                begin()
            self.catch_up()

        self.site.judge(job, after, is_idle and trial.victim != "node")

    def first_load(self, trial: Trial) -> None:
        after = random_job(trial.random)[1]
        self.commit(self.changes(trial.random, after), after)
        self.judge(trial, self.start, after)

    def transaction(self, trial: Trial) -> None:
        after = self.prepare(trial)
        self.judge(trial, lambda: self.commit(self.changes(trial.random, after), after), after)

    def truncation(self, trial: Trial) -> None:
        after = self.prepare(trial)
        refill = [f"TRUNCATE {', '.join(self.TABLES)}", *self.statements(trial.random, frozenset(), after)]
        self.judge(trial, lambda: self.commit(refill, after), after)

    def nightly_refill(self, trial: Trial) -> None:
        self.prepare(trial)
        refill = self.statements(trial.random, self.state, self.state)
        self.judge(trial, lambda: self.commit(refill, self.state), self.state, is_idle=True)

    def joined_rows(self, trial: Trial) -> None:
        """The teams swap their names."""
        self.prepare(trial)
        after = frozenset(it.replace("team:a", "team:_").replace("team:b", "team:a").replace("team:_", "team:b") for it in self.state)
        self.ids = {"a": self.ids["b"], "b": self.ids["a"]}
        self.judge(trial, lambda: self.commit(["UPDATE teams SET slug = translate(slug, 'ab', 'ba')"], after), after)

    def reload(self, trial: Trial) -> None:
        after = self.prepare(trial)
        self.site.stop_client()
        self.commit(self.changes(trial.random, after), after)
        self.judge(trial, lambda: self.start("--reconcile"), after)

    def repair(self, trial: Trial) -> None:
        """The stream misses a change, with so few deletions that the comparison repairs them."""
        after = self.prepare(trial)
        after |= frozenset(sorted(self.state - after)[5:])
        self.site.stop_client()
        self.commit(["SELECT pg_replication_origin_session_setup('quorate')", *self.changes(trial.random, after)], after)
        self.judge(trial, self.start, after)

    def removal(self, trial: Trial) -> None:
        self.prepare(trial)
        remove_source(trial, "db")


# SCIM


class Provider:
    """Owns the members of teams. Further users make each request larger than a call."""

    OTHERS = "defghijklm"

    def __init__(self, site: Site) -> None:
        self.site = site
        site.change(frozenset(["mark:provider#maker@user:a"]), site.stored())
        site.stop_client()
        site.write("scim.token", SCIM_TOKEN)
        team = "team:{id -> groups.externalId}#member"
        templates = json.dumps([team + "@user:{externalId}", team + "@team:{subgroup -> groups.externalId}#member"])
        settings = f'listen = "127.0.0.1:{site.scim_port}"\ntoken_file = "scim.token"\nsuspend = "user:{{externalId}}"'
        site.write("idp.toml", f'source = "idp"\n[scim]\n{settings}\n[tables.members]\nrelationships = {templates}')
        self.ids = {}
        for name in PEOPLE + self.OTHERS:
            user = {"schemas": [f"{CORE}:User"], "userName": name, "externalId": name}
            self.ids[f"user:{name}"] = self.send("POST", "/Users", user)["id"]
        for name in "ab":
            self.ids[f"team:{name}#member"] = self.send("POST", "/Groups", self.group(name, frozenset()))["id"]

    def try_send(self, method: str, path: str, body: Json, timeout: float = PATIENCE) -> Json:
        if "client" not in self.site.processes:
            self.site.start_client("connect", "run", "idp.toml", "--name=one")
        status, answer = call(self.site.scim_port, method, f"/scim/v2{path}", body, timeout, SCIM_TOKEN)
        return answer if status in (200, 201) else None

    def send(self, method: str, path: str, body: Json) -> Json:
        return wait_for(f"{method} {path} succeeds", lambda: self.try_send(method, path, body), PATIENCE)

    def group(self, name: str, state: State) -> Json:
        members = [{"value": self.ids[it.partition("@")[2]]} for it in sorted(state) if it.startswith(f"team:{name}#")]
        return {"schemas": [f"{CORE}:Group"], "displayName": name, "externalId": name, "members": members}

    def replacement(self, trial: Trial) -> None:
        """One request replaces all members of a team."""
        others = frozenset(f"team:a#member@user:{name}" for name in self.OTHERS)
        before = random_job(trial.random)[0] | frozenset(trial.random.sample(sorted(others), 5))
        after = before ^ others ^ frozenset(it for it in ALL if it.startswith("team:a#"))
        by_client = [frozenset(it for it in state if not it.startswith("team:")) for state in (before, self.site.stored())]
        self.site.change(*by_client)
        paths = {name: f"/Groups/{self.ids[f'team:{name}#member']}" for name in "ab"}
        for name, path in paths.items():
            self.send("PUT", path, self.group(name, before))

        def job() -> None:
            if trial.victim:
                trial.interrupt(lambda: self.try_send("PUT", paths["a"], self.group("a", after), timeout=1), lambda: True)
            self.send("PUT", paths["a"], self.group("a", after))
            assert self.site.stored() == after, "the request is acknowledged before its publication"

        self.site.judge(job, after)
