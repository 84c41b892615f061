"""The healthy conditions of PostgreSQL. Each meets sources on the primary and on its standby, and outputs, all at once.

The rule: no false diagnosis, no failed check, no reload and no abandoned slot. Tom's access is revoked during the condition.
"""

import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise

import poolers
from harness.postgres import Postgres
from harness.processes import wait_for
from postgres_faults import DELETE, OUTPUTS, SETTINGS, Database, lock
from rule import MAX_SILENCE, NEW, OLD, PATIENCE, USUAL_LIMIT, BrokenRule, Site, Subject, await_healthy

# In seconds: longer than the deadline of any duty, and less than the time after which another host gets a slot.
DURATION = 45
# The hosts and the options of each source. OLD is the primary, and NEW its standby.
SOURCES = {
    "on_primary": ((OLD, NEW), ""),
    "limited": ((NEW, OLD), "&target_session_attrs=primary"),
    "on_standby": ((OLD, NEW), "&target_session_attrs=prefer-standby"),
}
LIMITS = {"on_primary": USUAL_LIMIT, "limited": f"{MAX_SILENCE}s", "on_standby": "off"}
MORE_SETTINGS = ("max_connections=20", "hot_standby_feedback=on", "log_replication_commands=on")


class Deployment:
    """A primary and its standby, with the sources and outputs of a condition."""

    def __init__(self, site: Site, condition: Condition) -> None:
        self.site, self.database = site, Database(site, (OLD, NEW), list(SOURCES), MORE_SETTINGS)
        self.primary = self.database.primary
        assert int(self.primary.sql("SHOW server_version_num")) >= 160_000, "a source on a standby needs PostgreSQL 16"
        self.primary.sql("CREATE ROLE app LOGIN PASSWORD 'first'; CREATE TABLE orders (note text)")
        standby = Postgres(*SETTINGS, *MORE_SETTINGS, f"listen_addresses=127.0.0.2,{NEW}", primary=self.primary)
        self.standby = site.stack.enter_context(standby)
        # A busy machine must not end a lease.
        self.sources = [
            site.follow(name, self.url(*SOURCES[name]), "--takeover=60s", max_silence=LIMITS[name]) for name in condition.sources
        ]
        target = condition.target(self.database)
        self.outputs = [self.database.output(name, target) for name in condition.outputs]
        self.subjects = self.sources + self.outputs
        self.await_healthy(True)

    def url(self, hosts: Sequence[str], options: str) -> str:
        return f"postgresql://quorate@{','.join(hosts)}/postgres?port={self.primary.port}&sslmode=disable{options}"

    def await_healthy(self, allows: bool) -> None:
        with standby_snapshots(self.site, self.primary):
            await_healthy(self.subjects, allows)

    def revoke(self) -> None:
        self.primary.sql(";".join(DELETE.format(name) for name in SOURCES))
        self.database.share("delete")

    def counts(self) -> dict[str, float]:
        """What a reload or a failed attempt increases."""
        logs = "".join(server.log("server").read_text() for server in (self.primary, self.standby))
        counts: dict[str, float] = {"created slots": logs.count("command: CREATE_REPLICATION_SLOT")}
        for output in self.outputs:
            for metric in "snapshots_total", "failures_total":
                counts[f"{output.name} {metric}"] = self.database.metric(output.name, metric)
        return counts

    def slots(self) -> list[str]:
        sql = "SELECT string_agg(slot_name, ' ' ORDER BY slot_name) FROM pg_replication_slots"
        return [server.sql(sql) for server in (self.primary, self.standby)]


During = Callable[[Deployment], AbstractContextManager[object]]


@dataclass
class Condition:
    during: During = lambda _: nullcontext()
    # The subjects that the condition does hold up, with a part of the true diagnosis.
    held_up: Mapping[str, str] = field(default_factory=dict)
    # Whether the condition would block the revocation in the database, which then follows it.
    blocks_deletions: bool = False
    # Whether the outputs lose their sessions, so that each has a failed attempt, and permission tables are compared.
    ends_sessions: bool = False
    sources: Sequence[str] = tuple(SOURCES)
    outputs: Sequence[str] = tuple(OUTPUTS)
    target: Callable[[Database], str] = lambda database: database.url


@contextmanager
def running(command: Sequence[str]) -> Iterator[subprocess.Popen[bytes]]:
    quiet = subprocess.DEVNULL
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, env={"PGPASSWORD": "first"}) as process:
        try:
            yield process
        finally:
            process.kill()


def standby_snapshots(site: Site, primary: Postgres) -> AbstractContextManager[object]:
    """Keeps writing the record for which a new slot on a standby waits."""
    return running([*primary.psql(), "-f", site.write("watch.sql", "SELECT pg_log_standby_snapshot() \\watch 1")])


def transaction(statement: str) -> During:
    """Runs `statement` ten times a second, in a transaction that stays open."""

    @contextmanager
    def during(deployment: Deployment) -> Iterator[None]:
        script = f"BEGIN; INSERT INTO on_standby VALUES ('eve'); INSERT INTO on_primary VALUES ('eve'); {statement} \\watch 0.1"
        with running([*deployment.primary.psql(), "-f", deployment.site.write("transaction.sql", script)]) as session:
            yield
            assert session.poll() is None, "the transaction has failed"

    return during


@contextmanager
def locked_tables(deployment: Deployment) -> Iterator[None]:
    """The outputs' next batch exceeds the buffers of the network."""
    grants = "".join(f"page:{n:0900}#viewer@user:ann\n" for n in range(3000))
    with lock(deployment.database, [*SOURCES, "shares", "quorate_pages.page_view_rows", "quorate_pages.members"]):
        deployment.site.command("relationship", "import", deployment.site.write("grants.txt", grants))
        yield


@contextmanager
def full_slots(deployment: Deployment) -> Iterator[None]:
    """The application holds all connections of both servers, except those that are reserved for superusers."""
    with ExitStack() as stack:
        for server in deployment.primary, deployment.standby:
            client = [*server.psql()[:-1], server.url.replace("postgres@", "app@")]

            def is_full(server: Postgres = server, client: list[str] = client) -> bool:
                stack.enter_context(running(client))
                lasting = "backend_type = 'client backend' AND usename <> 'postgres' AND backend_start < now() - interval '2s'"
                # Clients that are being refused hold the reserved connections for a moment.
                return int(server.try_sql(f"SELECT count(*) FROM pg_stat_activity WHERE {lasting}").stdout or 0) >= 20 - 3

            wait_for("no connection is left", is_full, PATIENCE, 0.1)
        yield


def one_connection(database: Database) -> str:
    database.sql("ALTER ROLE quorate CONNECTION LIMIT 1")
    return database.url


@contextmanager
def busy_pool_with_a_second_process(deployment: Deployment) -> Iterator[None]:
    """At the end, the active process dies, and the other one takes over."""
    database = deployment.database
    url = database.targets["pages"]
    script = deployment.site.write("busy.sql", "SELECT 1 / (current_setting('row_security') = 'on')::int, pg_sleep(0.05) \\watch 0.05")
    with ExitStack() as stack:
        clients = [stack.enter_context(running([*database.old.psql()[:-1], url, "-f", script])) for _ in range(3)]
        database.output("pages", url, "second")
        wait_for("the second process is a standby", lambda: database.metric("second", "standby"), PATIENCE, 1)
        yield
        assert all(client.poll() is None for client in clients), "the application has inherited a setting"
        assert database.metric("second", "snapshots_total") == 0
        assert "has not succeeded" not in deployment.site.cluster.log("second").read_text(), "the standby reports trouble"
        deployment.site.cluster.kill("pages")
        database.share("touch")
        await_healthy([database.output_subject("pages", "second")], True)
        deployment.site.cluster.stop("second")
        database.share("delete")
        database.output("pages", url)


@contextmanager
def with_a_session_lock(deployment: Deployment) -> Iterator[None]:
    yield
    exclusive_writers = """SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND mode = 'ExclusiveLock'
        AND ((classid::bigint << 32) | objid::bigint) = hashtextextended('quorate_pages', 2)"""
    assert deployment.database.sql(exclusive_writers) == "1", "the output has a lease instead of a lock"


@contextmanager
def full_pgpool(deployment: Deployment) -> Iterator[None]:
    """Pgpool-II refuses clients as a full server does, although the server has free connections."""
    database = deployment.database
    with ExitStack() as stack:

        def is_full() -> bool:
            stack.enter_context(running([*database.old.psql()[:-1], database.targets["pages"]]))
            return "SQLSTATE 53300" in deployment.site.cluster.log("pages").read_text()

        wait_for("the output is refused", is_full, PATIENCE, 0.5)
        yield


@contextmanager
def stopped(server: Postgres) -> Iterator[None]:
    command = server.processes["server"].args
    assert isinstance(command, list)
    server.stop("server", signal.SIGINT)
    yield
    server.spawn("server", command, user="nobody", cwd="/")
    wait_for("PostgreSQL answers", lambda: server.try_sql("SELECT").returncode == 0, PATIENCE, 0.5)


def behind_pgbouncer(pool: str, settings: str = "") -> Callable[[Database], str]:
    return lambda database: f"{poolers.pgbouncer(database, settings)}/{pool}"


def without_monitoring_views(database: Database) -> str:
    database.sql("REVOKE SELECT ON pg_locks, pg_stat_activity FROM PUBLIC")
    return behind_pgbouncer("shared")(database)


def two_sessions_in_turn(database: Database) -> str:
    """Two clients that alternate each keep getting the same session, as if sessions were not shared."""
    url = behind_pgbouncer("shared", "server_round_robin=1")(database)
    client = [*database.old.psql()[:-1], url, "-c", "SELECT FROM shares"]
    with ExitStack() as stack:
        with lock(database, ["shares"]):
            clients = [stack.enter_context(running(client)) for _ in range(2)]
            wait_for("both have a session", lambda: database.sql("SELECT count(*) FROM pg_locks WHERE NOT granted") == "2", PATIENCE, 1)
        assert not any(client.wait(PATIENCE) for client in clients)
    return url


LOCKED = dict.fromkeys(SOURCES, "the comparison of") | dict.fromkeys(OUTPUTS, "troubled")
DOWN = dict.fromkeys(["on_primary", "limited"], "no connection to") | dict.fromkeys(OUTPUTS, "troubled")
CONDITIONS = {
    "idle": Condition(with_a_session_lock),
    "long-transaction": Condition(transaction("SELECT")),
    "bulk-load": Condition(transaction("INSERT INTO orders SELECT repeat('x', 100) FROM generate_series(1, 1000)")),
    "lock": Condition(locked_tables, LOCKED, blocks_deletions=True),
    "full-slots": Condition(full_slots),
    "one-connection": Condition(sources=(), outputs=["pages"], target=one_connection),
    "session-pooler": Condition(sources=(), target=behind_pgbouncer("session")),
    "pool-of-one-session": Condition(sources=(), outputs=["pages"], target=behind_pgbouncer("single")),
    "pooler-with-a-short-wait": Condition(sources=(), outputs=["pages"], target=behind_pgbouncer("single", "query_wait_timeout=1")),
    "pooler-for-one-client": Condition(sources=(), outputs=["pages"], target=behind_pgbouncer("session", "max_client_conn=1")),
    "round-robin-pooler": Condition(sources=(), outputs=["pages"], target=two_sessions_in_turn),
    "two-poolers": Condition(sources=(), outputs=["pages"], target=poolers.two_pgbouncers),
    "transaction-pooler": Condition(busy_pool_with_a_second_process, sources=(), target=behind_pgbouncer("shared")),
    "revoked-monitoring-views": Condition(sources=(), outputs=["pages"], target=without_monitoring_views),
    "pgpool": Condition(with_a_session_lock, sources=(), target=poolers.pgpool),
    "full-pgpool": Condition(full_pgpool, sources=(), outputs=["pages"], target=poolers.pgpool),
    "primary-restarts": Condition(
        lambda deployment: stopped(deployment.primary),
        DOWN | {"on_standby": "does not receive the log"},
        blocks_deletions=True,
        ends_sessions=True,
    ),
    "standby-restarts": Condition(lambda deployment: stopped(deployment.standby), {"on_standby": "no connection to"}),
}


def check_status(deployment: Deployment, condition: Condition, subject: Subject) -> None:
    trouble, diagnosis = subject.trouble(), condition.held_up.get(subject.name)
    if trouble and (diagnosis is None or diagnosis not in trouble):
        raise BrokenRule(f"{subject.name} has a false diagnosis: {trouble}")
    is_output = subject in deployment.outputs
    if is_output and deployment.database.metric(subject.name, "standby"):
        raise BrokenRule(f"the active process of {subject.name} calls itself a standby")
    # The application's own query meets the lock too, and a maximum silence is meant to end the checks of a server that is down.
    may_fail = diagnosis is not None and (is_output or condition.ends_sessions)
    if subject.allows() is None and not may_fail:
        raise BrokenRule(f"a query that depends on {subject.name} fails")


def run(condition: Condition, site: Site) -> None:
    deployment = Deployment(site, condition)
    counts, slots = deployment.counts(), deployment.slots()
    with condition.during(deployment):
        end = time.monotonic() + DURATION
        while time.monotonic() < end:
            for subject in deployment.subjects:
                check_status(deployment, condition, subject)
            time.sleep(2)
        if not condition.blocks_deletions:
            deployment.revoke()
            await_healthy([subject for subject in deployment.subjects if subject.name not in condition.held_up], False)
    if condition.blocks_deletions:
        deployment.revoke()
    await_healthy(deployment.subjects, False)
    excused = ("failures_total", "pages snapshots_total") if condition.ends_sessions else ()
    grown = [name for name, count in deployment.counts().items() if count > counts[name] and not name.endswith(excused)]
    assert not grown, f"there are more of: {grown}"
    assert deployment.slots() == slots
    for source in deployment.sources:
        warnings = site.cluster.log(source.name).read_text().count("cascading replication")
        assert warnings == (source.name == "on_standby"), f"{source.name} warns {warnings} times of a standby"


def a_lock_and_a_lease_exclude_each_other(site: Site) -> None:
    """One process of an output connects to the server itself, and another one through a pool of shared sessions."""
    database = Database(site, sources=())
    pooled = f"{poolers.pgbouncer(database)}/shared"
    await_healthy([database.output("pages", database.url, "direct")], True)
    site.cluster.processes["direct"].send_signal(signal.SIGSTOP)
    database.output("pages", pooled, "pooled")
    lapsed = "SELECT 1 FROM quorate_pages.position WHERE written_at < now() - interval '25s'"
    wait_for("a lease would have lapsed, and nobody has written", lambda: database.sql(lapsed), 60, 1)
    assert database.metric("pooled", "standby")
    site.cluster.kill("direct")
    database.share("delete")
    await_healthy([database.output_subject("pages", "pooled")], False)

    with lock(database, ["quorate_pages.page_view_rows", "quorate_pages.members"]):
        database.share("touch")
        wait_for("the lease's transaction waits", lambda: database.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), PATIENCE, 1)
        database.output("pages", database.url, "direct")
        wait_for("the direct process is a standby", lambda: database.metric("direct", "standby"), 60, 1)
    wait_for("the direct process takes over", lambda: database.metric("pooled", "standby"), PATIENCE, 1)
    database.share("delete")
    await_healthy([database.output_subject("pages", "direct")], False)


def a_rolling_update_keeps_the_tables_open(released: str, pool: str, site: Site) -> None:
    """The processes of an output are replaced in turn behind PgBouncer: from the binary `released`, and back."""
    database = Database(site, sources=())
    url = f"{poolers.pgbouncer(database)}/{pool}"

    def has_a_standby(*processes: str) -> bool:
        return any(database.metric(process, "standby") for process in processes)

    def shows(output: Subject, allows: bool) -> bool:
        return output.allows() is allows

    binaries = {"released": released, "upgraded": site.binary, "rolled-back": released}
    for former, process in pairwise(["", *binaries]):
        site.binary = binaries[process]
        output = database.output("pages", url, process)
        site.binary = binaries["upgraded"]
        if former:
            # A process with a lock takes over from one with a lease at once.
            wait_for("one is a standby", partial(has_a_standby, former, process), PATIENCE, 1)
            for operation, allows in ("delete", False), ("touch", True):
                database.share(operation)
                wait_for(f"the {operation} arrives", partial(shows, output, allows), PATIENCE, 0.2)
            site.cluster.stop(former)
        for operation, allows in ("touch", True), ("delete", False), ("touch", True):
            database.share(operation)
            await_healthy([output], allows)
        assert database.metric(process, "failures_total") == 0, site.cluster.log(process).read_text()


def a_stand_in_keeps_no_slot(site: Site) -> None:
    """The standby is down for so long that the primary stands in."""
    deployment = Deployment(site, Condition(sources=["on_standby"], outputs=()))
    slots = deployment.slots()
    flags = site.source_flags("on_standby", deployment.url(*SOURCES["on_standby"]))
    assert "leads to a standby" in site.failure("connect", "run", *flags, f"--max-silence={USUAL_LIMIT}")
    with stopped(deployment.standby):
        deployment.revoke()
        await_healthy(deployment.subjects, False)
    wait_for("only the standby has a slot", lambda: deployment.slots() == slots, PATIENCE, 1)
    deployment.primary.sql("INSERT INTO on_standby VALUES ('tom')")
    deployment.await_healthy(True)
