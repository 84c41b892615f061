"""Starts a temporary PostgreSQL server for tests and benchmarks."""

import glob
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any, Self

from .network import free_ports
from .processes import Processes, wait_for

# SpiceDB's watch needs the second.
SETTINGS = ("unix_socket_directories=", "track_commit_timestamp=on", "shared_buffers=1GB")


class Postgres(Processes):
    """A new server that answers queries. `settings` are words such as `wal_level=logical`.

    The standby of a `primary` has the same port, at `standby_host`. With the `system_identifier` of an earlier server, clients take
    this server for that one."""

    def __init__(
        self, *settings: str, primary: Self | None = None, standby_host: str = "127.0.0.2", system_identifier: int = 0
    ) -> None:
        # Debian has the programs in a directory of their own for each version.
        initdb = shutil.which("initdb") or max(glob.glob("/usr/lib/postgresql/*/bin/initdb"), default=None)
        if initdb is None:
            raise SystemExit("PostgreSQL is not installed; on Debian: apt-get install postgresql")
        # On a disk, and where another user can reach it: the server refuses to run as root.
        super().__init__(Path(tempfile.mkdtemp(prefix="quorate-postgres-", dir="/var/tmp")), "postgres")
        self.programs, self.data = Path(initdb).resolve().parent, self.folder / "data"
        self.port: int = primary.port if primary else free_ports(1)[0]
        host = standby_host if primary else "127.0.0.1"
        self.url: str = f"postgresql://postgres@{host}:{self.port}/postgres?sslmode=disable"
        options: dict[str, Any] = {"cwd": "/"}
        if os.geteuid() == 0:
            nobody = pwd.getpwnam("nobody")
            os.chown(self.folder, nobody.pw_uid, nobody.pw_gid)
            options |= {"user": nobody.pw_uid, "group": nobody.pw_gid, "extra_groups": []}
        try:
            create = [initdb, f"--pgdata={self.data}", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync"]
            if primary:
                create = [f"{self.programs}/pg_basebackup", "-d", primary.url, "-D", str(self.data), "-R", "-N", "-c", "fast"]
            subprocess.run(create, check=True, stdout=subprocess.DEVNULL, **options)
            if system_identifier:
                # The control file begins with the identifier. pg_resetwal mends the file's checksum, and starts a matching log.
                with (self.data / "global/pg_control").open("r+b") as control:
                    control.write(system_identifier.to_bytes(8, sys.byteorder))
                subprocess.run([f"{self.programs}/pg_resetwal", "--force", self.data], check=True, capture_output=True, **options)
            flags = [f"--{setting}" for setting in (f"port={self.port}", f"listen_addresses={host}", *SETTINGS, *settings)]
            self.spawn("server", [f"{self.programs}/postgres", "-D", str(self.data), *flags], **options)
            self.await_output("server", "starting PostgreSQL")
            wait_for("PostgreSQL answers", lambda: self.try_sql("SELECT").returncode == 0)
        except BaseException:
            self.end()
            raise

    def psql(self) -> list[str]:
        """The command of a session that prints bare values, and stops at an error."""
        return [f"{self.programs}/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url]

    def try_sql(self, statement: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([*self.psql(), "-c", statement], capture_output=True, text=True, check=False)

    def sql(self, statement: str) -> str:
        result = self.try_sql(statement)
        if result.returncode:
            raise RuntimeError(result.stderr)
        return result.stdout.strip()

    def pids(self) -> list[int]:
        """The server and its children, except the workers of autovacuum, which come and go."""
        [server] = pids = super().pids()
        for child in Path(f"/proc/{server}/task/{server}/children").read_text().split():
            with suppress(OSError):
                pids += [] if "autovacuum worker" in Path(f"/proc/{child}/cmdline").read_text() else [int(child)]
        return pids

    def end(self) -> None:
        if self.processes:
            self.stop("server", signal.SIGQUIT)  # ends its children too
        self.log_starts.clear()
        shutil.rmtree(self.folder, ignore_errors=True)
