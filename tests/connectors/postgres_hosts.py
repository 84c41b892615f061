"""A source whose address names several hosts, one of which is lost. Only the loss of a host that the source needs is trouble."""

import signal
import socket
import time
from collections.abc import Callable
from functools import partial

from harness.postgres import Postgres
from harness.processes import wait_for
from postgres_conditions import DURATION, MORE_SETTINGS, standby_snapshots
from postgres_faults import SETTINGS, Database
from proxy import Proxy
from rule import OLD, PATIENCE, BrokenRule, Site, Subject, await_healthy, check_rule, shell

STANDBYS = ("127.0.0.2", "127.0.0.3")


def stays_healthy(source: Subject) -> None:
    end = time.monotonic() + DURATION
    while time.monotonic() < end:
        if trouble := source.trouble():
            raise BrokenRule(f"{source.name} has a false diagnosis: {trouble}")
        time.sleep(2)


class ThreeHosts:
    """A primary and two standbys. The source follows the first standby."""

    def __init__(self, site: Site, target: str) -> None:
        self.site, self.database = site, Database(site, (OLD, *STANDBYS), ["stream"], MORE_SETTINGS)
        self.followed, self.other = (
            site.stack.enter_context(Postgres(*SETTINGS, *MORE_SETTINGS, primary=self.database.old, standby_host=host))
            for host in STANDBYS
        )
        self.url = f"{self.database.url}&target_session_attrs={target}"
        self.source = self.follow(allows=True)

    def follow(self, allows: bool) -> Subject:
        source = self.site.follow("stream", self.url, "--takeover=60s", max_silence="off")
        with standby_snapshots(self.site, self.database.primary):
            await_healthy([source], allows)
        return source


def followed_standby_is_promoted(target: str, site: Site) -> None:
    hosts = ThreeHosts(site, target)
    database = hosts.database
    database.old.stop("server", signal.SIGINT)
    database.primary = hosts.followed
    database.sql("SELECT pg_promote()")
    hosts.other.sql(f"ALTER SYSTEM SET primary_conninfo = '{hosts.followed.url}'")
    hosts.other.sql("SELECT pg_reload_conf()")
    stays_healthy(hosts.source)
    database.revoke("stream")
    await_healthy([hosts.source], False)
    assert not hosts.other.sql("SELECT slot_name FROM pg_replication_slots")

    site.cluster.stop("stream")
    database.sql("INSERT INTO stream VALUES ('tom')")
    hosts.follow(allows=True)
    assert "waiting for that host" not in site.cluster.log("stream").read_text()


def followed_standby_diverges(site: Site) -> None:
    """The primary lives on where the connector cannot reach it."""
    hosts = ThreeHosts(site, "prefer-standby")
    shell(f"ip route replace unreachable {OLD} table local")
    hosts.followed.sql("SELECT pg_promote()")
    hosts.database.revoke("stream")
    check_rule([hosts.source])
    assert "does not follow" in hosts.source.trouble()
    shell(f"ip route replace local {OLD} dev lo src 10.9.0.9")
    with standby_snapshots(site, hosts.database.primary):
        await_healthy([hosts.source], False)


def proxy_drains(site: Site) -> None:
    """The first of two proxies keeps the stream, but accepts no more connections. The comparison has to connect again."""
    database = Database(site, sources=["comparison"])
    first, second = (Proxy(site.stack, (OLD, database.old.port)) for _ in range(2))
    url = f"postgresql://quorate@127.0.0.1:{first.port},127.0.0.1:{second.port}/postgres"
    source = site.follow("comparison", url, "--takeover=60s")
    await_healthy([source], True)
    first.listener.shutdown(socket.SHUT_RDWR)
    disconnect = """SELECT pg_terminate_backend(pid) FROM pg_stat_activity
        WHERE usename = 'quorate' AND backend_type = 'client backend' AND backend_start < now() - interval '3s'"""
    wait_for("the comparison loses its connection", lambda: database.sql(disconnect), PATIENCE, 1)
    database.revoke("comparison")
    stays_healthy(source)
    await_healthy([source], False)
    assert site.cluster.log("comparison").read_text().count("reading all rows") == 1


FAULTS: dict[str, Callable[[Site], None]] = {"followed-standby-diverges": followed_standby_diverges}
HEALTHY: dict[str, Callable[[Site], None]] = {
    "preferred-standby-is-promoted": partial(followed_standby_is_promoted, "prefer-standby"),
    "required-standby-is-promoted": partial(followed_standby_is_promoted, "standby"),
    "proxy-drains": proxy_drains,
}
