"""Runs OpenFGA for the comparison in side_by_side.py, with its Postgres and a copy of Quorate's benchmark data.

OpenFGA's caches are turned on, though they are off by default, so its answers may be ten seconds stale.
"""

import subprocess
from pathlib import Path

from harness import KEY, Postgres, Processes, accepts, free_ports, wait_for

# Off by default.
CACHES = ("check-query-cache-enabled", "check-iterator-cache-enabled", "cache-controller-enabled")
# The database has a process for each connection, and a round fails if one of those processes ends. 30 is the default maximum.
LASTING_CONNECTIONS = ("--datastore-min-open-conns=30", "--datastore-conn-max-idle-time=24h", "--datastore-conn-max-lifetime=24h")
# Copying a large store takes it minutes.
PATIENCE_S = 1800


class OpenFGA(Processes):
    """One OpenFGA over a Postgres of its own."""

    def __init__(self, folder: Path, program: str, postgres: Postgres) -> None:
        super().__init__(folder, "openfga")
        self.program, self.postgres = program, postgres
        self.clients = free_ports(1)
        self.http = free_ports(1)[0]

    def form(self) -> None:
        database = ["--datastore-engine", "postgres", "--datastore-uri", self.postgres.url]
        subprocess.run([self.program, "migrate", *database], check=True, capture_output=True)
        self.spawn(0, [
            self.program, "run", *database, "--grpc-addr", f"127.0.0.1:{self.clients[0]}",
            "--http-addr", f"127.0.0.1:{self.http}", "--playground-enabled=false", "--metrics-enabled=false",
            "--authn-method", "preshared", "--authn-preshared-keys", KEY, "--log-level", "error",
            *(f"--{cache}" for cache in CACHES), *LASTING_CONNECTIONS,
        ])
        wait_for("openfga listens", lambda: accepts(self.clients[0]))

    def pids(self) -> list[int]:
        return super().pids() + self.postgres.pids()

    def copy_from(self, quorate: str, port: int, folder: Path) -> None:
        """Takes over the stores of a cluster, by the product's own command."""
        command = [quorate, "migrate", "to-openfga", "--endpoint", f"127.0.0.1:{port}", "--key", KEY]
        command += ["--to", f"http://127.0.0.1:{self.clients[0]}", "--to-key", KEY, "--ids", str(folder / "openfga-ids.json")]
        copied = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
        if copied.returncode:
            raise SystemExit(f"OpenFGA did not get its data: {copied.stderr.strip()}")
        self.postgres.sql("VACUUM ANALYZE")  # or it plans badly for minutes

    def describe(self) -> str:
        """Its version, and where it has its data."""
        return f"OpenFGA {Path(self.program).name.removeprefix('openfga-')} on Postgres"
