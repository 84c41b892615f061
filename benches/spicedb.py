"""Runs SpiceDB for the comparison in side_by_side.py.

SpiceDB's in-memory datastore scans all relationships of a type and relation: with a hundred thousand relationships a
check takes many milliseconds, which says nothing about real use. So SpiceDB gets a Postgres, as in production, on the
same disk, with default settings (fsync included) except for memory. Postgres's work counts as SpiceDB's. With the
in-memory datastore, SpiceDB gets only few relationships.
"""

import os
import subprocess
import time
from pathlib import Path

from harness import KEY, Processes, accepts, free_ports, wait_for

# The most that a SpiceDB without a database is asked about.
IN_MEMORY = 10_000
# By default it answers from one revision for five seconds, and for a tenth of that longer from either that one or the next.
STALE_S = 5.5


class SpiceDB(Processes):
    """One SpiceDB, all as it is by default, caches included; but it need not look for others, and keeps its connections."""

    def __init__(self, folder, program, postgres=None):
        super().__init__(folder, "spicedb")
        self.program, self.postgres = program, postgres
        self.clients = free_ports(1)

    def form(self):
        datastore = ["--datastore-engine", "memory"]
        if self.postgres:
            datastore = ["--datastore-engine", "postgres", "--datastore-conn-uri", self.postgres.url]
            subprocess.run([self.program, "datastore", "migrate", "head", *datastore], check=True, capture_output=True)
        self.spawn(0, [
            self.program, "serve", *datastore, "--grpc-preshared-key", KEY,
            "--grpc-addr", f"127.0.0.1:{self.clients[0]}", "--http-enabled=false", "--metrics-enabled=false",
            "--dispatch-cluster-enabled=false", "--skip-release-check", "--log-level", "error", "--telemetry-endpoint", "",
            # By default it ends each after half a minute, in the middle of a row.
            "--grpc-max-conn-age", "1h",
        ])
        wait_for("spicedb listens", lambda: accepts(self.clients[0]))

    def pids(self):
        return super().pids() + (self.postgres.pids() if self.postgres else [])

    def settle(self):
        """Returns when no answer can be from before this call. One that is fresh does not show that of the next."""
        fresh_at = time.monotonic() + STALE_S
        if self.postgres:
            self.postgres.sql("VACUUM ANALYZE")  # or it plans badly for minutes
        time.sleep(max(0.0, fresh_at - time.monotonic()))

    def most(self):
        """How many relationships it should have at most."""
        return None if self.postgres else IN_MEMORY

    def describe(self):
        """Its version, and where it has its data."""
        version = Path(self.program).name.removeprefix("spicedb-")
        if os.environ.get("SPICEDB"):
            said = subprocess.run([self.program, "version"], capture_output=True, text=True).stdout
            said = said.strip().removeprefix("spicedb ").split("\n")[0]
            # One that was built from its module does not know its version.
            version = version if said == "(devel)" else said
        if not self.postgres:
            return f"SpiceDB {version} with its data in memory"
        said = subprocess.run([f"{self.postgres.programs}/postgres", "--version"], capture_output=True, text=True).stdout
        return f"SpiceDB {version} on Postgres {said.split()[2]}"
