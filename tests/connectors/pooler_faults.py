"""The faults of an output behind PgBouncer. A process must not look healthy while its open tables keep a revoked grant."""

import signal
import subprocess
from collections.abc import Callable

import poolers
from harness.network import fetch
from harness.processes import wait_for
from postgres_faults import Database, lock
from rule import PATIENCE, Site, Subject, await_healthy, check_rule

LOCK_HOLDERS = "SELECT pid FROM pg_locks WHERE locktype = 'advisory'"


def start(site: Site, pool: str) -> tuple[Database, Subject]:
    database = Database(site, sources=())
    output = database.output("pages", f"{poolers.pgbouncer(database)}/{pool}")
    await_healthy([output], True)
    return database, output


def pool_mode_changes(site: Site) -> None:
    database, output = start(site, "session")
    poolers.reload_pgbouncer(database, "pooler.ini", "[pgbouncer]", "[pgbouncer]\npool_mode=transaction")
    for operation, allows in ("delete", False), ("touch", True):
        database.share(operation)
        await_healthy([output], allows)
    assert database.metric("pages", "failures_total") == 0
    wait_for("no lock stays in the pool", lambda: not database.sql(LOCK_HOLDERS), 60, 1)


def abandoned_locks(site: Site) -> None:
    """An output of 1.5 or earlier has left the locks of its session in the pool."""
    database = Database(site, sources=())
    url = f"{poolers.pgbouncer(database)}/shared"
    locks = ", ".join(f"pg_advisory_lock(hashtextextended('quorate_pages', {seed}))" for seed in (0, 2))
    subprocess.run([*database.old.psql()[:-1], url, "-c", f"SELECT {locks}"], env={"PGPASSWORD": "first"}, check=True, capture_output=True)
    assert database.sql(LOCK_HOLDERS)
    await_healthy([database.output("pages", url)], True)
    wait_for("no lock stays in the pool", lambda: not database.sql(LOCK_HOLDERS), 60, 1)


def refused_login(site: Site) -> None:
    """The pooler also moves to a new primary, while the output's session stays at the old one."""
    database, output = start(site, "session")
    poolers.reload_pgbouncer(database, "users", "first", "second")
    site.cluster.await_output("pages", "authentication failed", PATIENCE)
    database.promote_a_standby()
    poolers.reload_pgbouncer(database, "pooler.ini", "host=127.0.0.1", "host=127.0.0.2")
    database.share("delete")
    check_rule([output])
    site.write("password", "second")
    database.sql("ALTER ROLE quorate PASSWORD 'second'")
    await_healthy([output], False)


def frozen_in_a_transaction(site: Site) -> None:
    database, _ = start(site, "shared")
    standby = database.output("pages", database.targets["pages"], "second")
    wait_for("the second process is a standby", lambda: database.metric("second", "standby"), PATIENCE, 1)
    with lock(database, ["quorate_pages.page_view_rows", "quorate_pages.members"]):
        database.share("delete")
        wait_for("the transaction waits", lambda: database.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), PATIENCE, 1)
        site.cluster.processes["pages"].send_signal(signal.SIGSTOP)
    check_rule([standby])
    assert standby.allows(), "the standby has closed the tables, or ended the transaction"
    assert fetch(database.metrics_ports["second"], "/readyz", 30) == "ready\n"
    site.cluster.processes["pages"].send_signal(signal.SIGCONT)
    await_healthy([standby], False)


FAULTS: dict[str, Callable[[Site], None]] = {
    "pooler-changes-its-mode": pool_mode_changes,
    "pooler-keeps-an-abandoned-lock": abandoned_locks,
    "pooler-refuses-the-login": refused_login,
    "pooler-keeps-a-frozen-transaction": frozen_in_a_transaction,
}
