"""Starts PgBouncer or Pgpool-II in front of the test's database, and returns the URL for the role `quorate`."""

import signal
import socket
from contextlib import ExitStack
from itertools import cycle

from harness.network import accepts, free_ports
from harness.processes import wait_for
from postgres_faults import Database
from proxy import Proxy

# The databases that PgBouncer offers.
POOLS = {"session": "", "single": "pool_size=1", "shared": "pool_mode=transaction pool_size=4"}


def pgbouncer(database: Database, settings: str = "", process: str = "pooler") -> str:
    """The URL lacks the name of one of POOLS."""
    folder, [port] = database.old.folder, free_ports(1)
    pools = "".join(f"{name}=host=127.0.0.1 port={database.old.port} dbname=postgres {more}\n" for name, more in POOLS.items())
    (folder / "users").write_text('"quorate" "first"\n')
    (folder / f"{process}.ini").write_text(
        f"[databases]\n{pools}[pgbouncer]\nlisten_addr=127.0.0.1\n"
        f"listen_port={port}\nunix_socket_dir=\nauth_type=scram-sha-256\nauth_file={folder}/users\n{settings}\n"
    )
    database.site.cluster.spawn(process, ["pgbouncer", "-u", "nobody", str(folder / f"{process}.ini")])
    wait_for("the pooler listens", lambda: accepts(port))
    return f"postgresql://quorate@127.0.0.1:{port}"


class RoundRobin(Proxy):
    def __init__(self, stack: ExitStack, ports: list[int]) -> None:
        self.ports = cycle(ports)
        super().__init__(stack, ("127.0.0.1", ports[0]))

    def relay(self, client: socket.socket) -> None:
        self.target = ("127.0.0.1", next(self.ports))
        super().relay(client)


def two_pgbouncers(database: Database) -> str:
    """Both share sessions, and renew them often. Two connections in a row reach different poolers, and so never share a session."""
    urls = [pgbouncer(database, "server_lifetime=5", process) for process in ("pooler", "other-pooler")]
    balancer = RoundRobin(database.site.stack, [int(url.rpartition(":")[2]) for url in urls])
    return f"postgresql://quorate@127.0.0.1:{balancer.port}/shared"


def reload_pgbouncer(database: Database, file: str, old: str, new: str) -> None:
    """Replaces a text in one of PgBouncer's files."""
    path = database.old.folder / file
    path.write_text(path.read_text().replace(old, new))
    database.site.cluster.processes["pooler"].send_signal(signal.SIGHUP)


def pgpool(database: Database) -> str:
    """Sends every read that it may to the standby."""
    folder, [port, admin_port] = database.old.folder, free_ports(2)
    settings: dict[str, object] = {
        "backend_clustering_mode": "streaming_replication",
        "listen_addresses": "127.0.0.1",
        "port": port,
        "pcp_listen_addresses": "127.0.0.1",
        "pcp_port": admin_port,
        "pid_file_name": folder / "pgpool.pid",
        "pool_passwd": folder / "pool_passwd",
        "sr_check_user": "postgres",
        "num_init_children": 9,
        "reserved_connections": 1,
    }
    settings |= dict.fromkeys(["socket_dir", "unix_socket_directories", "pcp_socket_dir", "wd_ipc_socket_dir", "logdir"], folder)
    for n in 0, 1:
        settings |= {f"backend_hostname{n}": f"127.0.0.{n + 1}", f"backend_port{n}": database.old.port, f"backend_weight{n}": n}
    (folder / "pgpool.conf").write_text("".join(f"{name} = '{value}'\n" for name, value in settings.items()))
    (folder / "pool_passwd").write_text("quorate:TEXTfirst\n")
    (folder / "pcp.conf").touch()
    cluster = database.site.cluster
    cluster.spawn("pooler", ["pgpool", "-n", "-f", f"{folder}/pgpool.conf", "-F", f"{folder}/pcp.conf"])
    # A kill would leave its children.
    database.site.stack.callback(cluster.stop, "pooler", signal.SIGINT)
    cluster.await_output("pooler", "successfully started")
    return f"postgresql://quorate@127.0.0.1:{port}/postgres"
