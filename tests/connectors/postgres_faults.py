"""The faults of PostgreSQL. Each meets all duties at once: there is a source or an output whose revocation needs that duty."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from harness.network import fetch, free_ports
from harness.postgres import Postgres
from harness.processes import wait_for
from proxy import Proxy
from rule import MAX_SILENCE, NAME, NEW, OLD, PATIENCE, BrokenRule, Site, Subject, await_healthy, check_rule

DELETE = "DELETE FROM {0} WHERE who = 'tom'"
# The stream has neither the changes of a table that takes a mapped name, nor those with this origin.
REPLACE = """CREATE TABLE {0}_new (LIKE {0} INCLUDING ALL); INSERT INTO {0}_new SELECT * FROM {0} WHERE who <> 'tom';
    GRANT SELECT ON {0}_new TO reader; ALTER TABLE {0} RENAME TO {0}_old; ALTER TABLE {0}_new RENAME TO {0};
    ALTER PUBLICATION quorate_{0} SET TABLE {0}"""
HIDE = "SELECT pg_replication_origin_session_setup('quorate'); " + DELETE
REVOCATIONS = {"stream": DELETE, "catalog": REPLACE, "comparison": HIDE, "limited_stream": DELETE, "limited_catalog": REPLACE}
SHARES = """[statements."page#viewer"]
touch = "INSERT INTO shares VALUES ({subject_id}) ON CONFLICT DO NOTHING"
delete = "DELETE FROM shares WHERE who = {subject_id}"
clear = "DELETE FROM shares"
"""
# The configuration of each output, and where its target shows Tom's access.
OUTPUTS = {
    "shares": (SHARES, "shares WHERE who = 'tom'"),
    "pages": ('permissions = ["page#view"]', "quorate_pages.page_view('user:tom')"),
}
TABLES = [*REVOCATIONS, "shares", "quorate_pages.page_view_rows", "quorate_pages.members"]
SETTINGS = ("wal_level=logical", "fsync=off", "shared_buffers=16MB", "max_wal_senders=30", "max_slot_wal_keep_size=1GB")
DISCONNECT = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'quorate'"


class Database:
    """A primary at OLD, with a table for each source, and a role with a password."""

    def __init__(
        self, site: Site, hosts: Sequence[str] = (NAME,), sources: Sequence[str] = (*REVOCATIONS,), settings: Sequence[str] = ()
    ) -> None:
        self.site = site
        # For each process of an output.
        self.targets, self.metrics_ports = dict[str, str](), dict[str, int]()
        self.primary = self.old = site.stack.enter_context(Postgres(*SETTINGS, *settings, f"listen_addresses=127.0.0.1,{OLD}"))
        self.url = f"postgresql://quorate@{','.join(f'{host}:{self.old.port}' for host in hosts)}/postgres?sslmode=disable"
        (self.old.data / "pg_hba.conf").write_text("host all,replication postgres all trust\nhost all all all scram-sha-256\n")
        self.sql("""CREATE ROLE reader; CREATE ROLE quorate LOGIN REPLICATION PASSWORD 'first' IN ROLE reader;
            GRANT CREATE ON DATABASE postgres TO quorate; CREATE TABLE shares (who text PRIMARY KEY);
            GRANT ALL ON shares TO reader; SELECT pg_replication_origin_create('quorate'), pg_reload_conf()""")
        for name in sources:
            self.sql(f"""CREATE TABLE {name} (who text PRIMARY KEY) PARTITION BY LIST (who);
                CREATE TABLE {name}_part PARTITION OF {name} DEFAULT; INSERT INTO {name} VALUES ('tom'), ('ann'), ('bob');
                GRANT SELECT ON {name} TO reader;
                CREATE PUBLICATION quorate_{name} FOR TABLE {name} WITH (publish_via_partition_root = true)""")
        site.define("page", "computed", *sources)
        self.share("touch")

    def sql(self, statement: str) -> str:
        return self.primary.sql(statement)

    def share(self, operation: str) -> None:
        self.site.command("relationship", operation, "page:a#viewer@user:tom")

    def output_flags(self, name: str, url: str) -> list[str]:
        file = self.site.write(f"{name}.toml", f'name = "{name}"\n{OUTPUTS[name][0]}')
        return [file, "--to", url, "--target-password-file", self.site.password]

    def output(self, name: str, url: str, process: str = "") -> Subject:
        process, [port] = process or name, free_ports(1)
        self.targets[process], self.metrics_ports[process] = url, port
        self.site.start(process, "out", "run", *self.output_flags(name, url), f"--metrics=127.0.0.1:{port}")
        return self.output_subject(name, process)

    def metric(self, process: str, name: str) -> float:
        """0 while the process serves no metrics."""
        found = re.search(rf"^quorate_out_{name}\b\S* (.+)", fetch(self.metrics_ports[process], "/metrics", 30), re.MULTILINE)
        return float(found[1]) if found else 0

    def output_subject(self, name: str, process: str) -> Subject:
        def allows() -> bool | None:
            found = self.primary.try_sql(f"SET lock_timeout = 50; SELECT count(*) FROM {OUTPUTS[name][1]}")
            return None if found.returncode else int(found.stdout) > 0

        return Subject(name, allows, lambda: "troubled" if self.metric(process, "troubled") else "")

    def start(self, *names: str) -> list[Subject]:
        subjects = [(self.output if name in OUTPUTS else self.site.follow)(name, self.url) for name in names]
        await_healthy(subjects, True)
        for subject in subjects:
            if subject.name.startswith("limited"):
                self.site.command("connect", "sources", "limit", subject.name, f"--max-silence={MAX_SILENCE}s")
                subject.has_max_silence = True
        return subjects

    def revoke(self, name: str) -> None:
        self.sql(f"BEGIN READ WRITE; {REVOCATIONS[name].format(name)}; COMMIT")

    def promote_a_standby(self) -> None:
        self.primary = self.site.stack.enter_context(Postgres(*SETTINGS, f"listen_addresses=127.0.0.2,{NEW}", primary=self.old))
        self.sql("SELECT pg_promote()")


During = Callable[[Database], AbstractContextManager[None]]


@dataclass
class Fault:
    during: During
    # Whether the revocation has to arrive while the fault lasts.
    is_survived: bool = False
    # Whether the fault would block the deletion of rows, and so begins right after it.
    blocks_deletions: bool = False
    hosts: Sequence[str] = (NAME,)


def statements(begin: str, end: str) -> During:
    @contextmanager
    def during(database: Database) -> Iterator[None]:
        for statement in begin.split(";"):
            database.sql(statement)
        yield
        database.sql(end)

    return during


@contextmanager
def rotated_password(database: Database) -> Iterator[None]:
    database.sql("ALTER ROLE quorate PASSWORD 'second'")
    database.site.write("password", "second")
    database.sql(DISCONNECT)
    yield


@contextmanager
def lock(database: Database, tables: Sequence[str] = TABLES) -> Iterator[None]:
    with subprocess.Popen(database.primary.psql(), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
        print(f"BEGIN; LOCK {', '.join(tables)}; SELECT 'locked';", file=session.stdin, flush=True)
        assert session.stdout and session.stdout.readline() == "locked\n"
        yield


@contextmanager
def frozen_sessions(database: Database) -> Iterator[None]:
    """The kernel still acknowledges all that is sent. Only idle sessions freeze, since the others may hold locks."""
    lasting = """SELECT pid FROM pg_stat_activity WHERE usename = 'quorate' AND backend_start < now() - interval '3s'
        AND wait_event_type IN ('Client', 'Activity') AND xact_start IS NULL"""
    count = 2 * len(REVOCATIONS) + len(OUTPUTS)
    pids = wait_for("all are idle", lambda: found if len(found := database.sql(lasting).split()) == count else None, PATIENCE, 0.3)
    try:
        for pid in pids:
            os.kill(int(pid), signal.SIGSTOP)
        yield
    finally:
        for pid in pids:
            os.kill(int(pid), signal.SIGCONT)


def set_read_only(server: Postgres, value: str) -> None:
    server.sql(f"ALTER SYSTEM SET default_transaction_read_only = {value}")
    server.sql("SELECT pg_reload_conf()")


@contextmanager
def read_only(database: Database) -> Iterator[None]:
    set_read_only(database.old, "on")
    yield
    set_read_only(database.old, "off")


@contextmanager
def failover(database: Database) -> Iterator[None]:
    database.promote_a_standby()
    with database.site.old_address_vanishes():
        database.site.point_name_at(NEW)
        yield
        set_read_only(database.old, "on")


@contextmanager
def moved_name(database: Database) -> Iterator[None]:
    """Afterwards, a stale record leads back to the old server, which still has Tom's row."""
    site = database.site
    database.promote_a_standby()
    site.point_name_at(NEW)
    yield
    with read_only(database):
        site.point_name_at(OLD)
        wait_for("the old server is refused", lambda: "read-only server" in site.trouble("stream"), PATIENCE, 1)
        assert site.allows("stream") is False
        site.point_name_at(NEW)


@contextmanager
def moved_name_without_a_free_connection(database: Database) -> Iterator[None]:
    """The old server refuses new connections, so only the new server or DNS can show the move."""
    database.promote_a_standby()
    database.old.sql("ALTER ROLE quorate CONNECTION LIMIT 0")
    database.site.cluster.await_output("pages", "without a second connection", PATIENCE)
    database.site.point_name_at(NEW)
    yield


@contextmanager
def switchover(database: Database, is_read_only: str = "on") -> Iterator[None]:
    database.promote_a_standby()
    set_read_only(database.old, is_read_only)
    yield


REFUSED_LOGIN = statements("ALTER ROLE quorate NOLOGIN", "ALTER ROLE quorate LOGIN")
LIMITS = ("statement", "lock", "idle_session", "idle_in_transaction_session")
TIMEOUTS = "".join(f"ALTER ROLE quorate SET {limit}_timeout = '1s';" for limit in LIMITS)
ROW_SECURITY = ";".join(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY" for table in TABLES)
FAULTS = {
    "refused-login": Fault(REFUSED_LOGIN),
    "refused-reconnection": Fault(statements(f"ALTER ROLE quorate NOLOGIN; {DISCONNECT}", "ALTER ROLE quorate LOGIN")),
    "rotated-password": Fault(rotated_password, is_survived=True),
    "lost-privilege": Fault(statements("REVOKE reader FROM quorate", "GRANT reader TO quorate")),
    "lock": Fault(lock, blocks_deletions=True),
    "timeouts": Fault(statements(TIMEOUTS + DISCONNECT, "ALTER ROLE quorate RESET ALL"), is_survived=True),
    "too-many-connections": Fault(statements("ALTER ROLE quorate CONNECTION LIMIT 1", "ALTER ROLE quorate CONNECTION LIMIT -1")),
    "frozen-sessions": Fault(frozen_sessions),
    "vanished": Fault(lambda database: database.site.old_address_vanishes()),
    "failover": Fault(failover, is_survived=True),
    "failover-among-hosts": Fault(failover, is_survived=True, hosts=(OLD, NEW)),
    "switchover-among-hosts": Fault(switchover, is_survived=True, hosts=(OLD, NEW)),
    "first-host-promoted": Fault(lambda database: switchover(database, "off"), is_survived=True, hosts=(NEW, OLD)),
    "moved-name": Fault(moved_name, is_survived=True),
    "moved-name-without-a-free-connection": Fault(moved_name_without_a_free_connection, is_survived=True),
    "read-only": Fault(read_only),
    "row-security": Fault(statements(ROW_SECURITY, "ALTER ROLE quorate BYPASSRLS")),
}


def run(fault: Fault, site: Site) -> None:
    database = Database(site, fault.hosts)
    subjects = database.start(*REVOCATIONS, *OUTPUTS)
    for name in REVOCATIONS if fault.blocks_deletions else ():
        database.revoke(name)
    with fault.during(database):
        for name in () if fault.blocks_deletions else REVOCATIONS:
            database.revoke(name)
        database.share("delete")
        check_rule(subjects)
        if fault.is_survived:
            await_healthy(subjects, False)
    await_healthy(subjects, False)
    wait_for("Ann keeps her access", lambda: all(site.allows(name, "ann") for name in REVOCATIONS), PATIENCE, 1)


def mutant_is_caught(site: Site) -> None:
    database = Database(site)
    site.cluster.environment["QUORATE_MUTANT"] = "health-ignores-catalog"
    subjects = [site.follow("catalog", database.url, "--no-comparison")]
    await_healthy(subjects, True)
    with REFUSED_LOGIN(database):
        site.cluster.await_output("catalog", "the check of the catalog failed")
        database.revoke("catalog")
        try:
            check_rule(subjects)
        except BrokenRule:
            return
    raise AssertionError("a connector that ignores the check of the catalog obeys the rule")


def move_to_a_full_server_is_reported(site: Site) -> None:
    """The name and the old connection stay, and the new server refuses the output."""
    database = Database(site, sources=())
    proxy = Proxy(site.stack, (OLD, database.old.port))
    output = database.output("pages", f"postgresql://quorate@127.0.0.1:{proxy.port}/postgres")
    await_healthy([output], True)
    database.promote_a_standby()
    database.sql("ALTER ROLE quorate CONNECTION LIMIT 0")
    proxy.target = (NEW, database.primary.port)
    database.share("delete")
    check_rule([output])
    database.sql("ALTER ROLE quorate CONNECTION LIMIT -1")
    await_healthy([output], False)


def array_keeps_its_text_if_the_cluster_starts_later(site: Site) -> None:
    database = Database(site, sources=["tagged"])
    database.sql("ALTER TABLE tagged ADD tags text[] DEFAULT '{a,b}'")
    schema = """definition user {}\ncaveat both(tags string) { tags == "{a,b}" }
        definition page { relation viewer: user }
        definition tagged { relation viewer: user with both\n permission view = viewer }"""
    site.command("schema", "write", site.write("schema.zed", schema))
    flags = site.source_flags("tagged", database.url)
    entry = '{ relationship = "tagged:plan#viewer@user:{who}", caveat = "both", context = { tags = "{tags}" } }'
    site.write("tagged.toml", f'source = "tagged"\ntables.tagged.relationships = [{entry}]')
    site.cluster.stop(0)
    site.start("tagged", "run", *flags)
    wait_for("the connector misses the cluster", lambda: site.cluster.log("tagged").read_text(), PATIENCE, 0.5)
    site.cluster.start(0)
    wait_for("Tom is allowed", lambda: site.allows("tagged"), 60, 1)


def harmless_faults_cause_no_outage(site: Site) -> None:
    database = Database(site)
    [source] = database.start("limited_stream")
    with REFUSED_LOGIN(database):
        site.cluster.await_output(source.name, "the check of the catalog failed")

    def is_answered_until(condition: Callable[[], bool]) -> bool:
        assert source.allows(), "a check fails"
        return condition()

    database.sql(f"ALTER TABLE {source.name} ADD note text")
    with lock(database, [source.name]):
        wait_for("trouble", lambda: is_answered_until(lambda: "the comparison of" in source.trouble()), PATIENCE, 1)
        end = time.monotonic() + MAX_SILENCE + 2
        wait_for("the limit passes", lambda: is_answered_until(lambda: time.monotonic() > end), PATIENCE, 1)
    await_healthy([source], True)
