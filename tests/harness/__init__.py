"""Starts clusters, PostgreSQL and other servers for tests and benchmarks, all on loopback. Standard library only.

    with scratch_folder(binary) as folder, Cluster(folder, binary) as cluster:
        cluster.form()
        print(cluster.command(0, "cluster", "status"))

Scripts source `prepare`, which puts this package on Python's path.
"""

from .cluster import KEY, Cluster
from .network import accepts, call, claim_block, fetch, free_ports
from .partition import PartitionedCluster
from .postgres import Postgres
from .processes import TICKS, Processes, calm, end_on_signals, scratch_folder, wait_for
from .skips import may_skip

__all__ = [
    "KEY",
    "TICKS",
    "Cluster",
    "PartitionedCluster",
    "Postgres",
    "Processes",
    "accepts",
    "call",
    "calm",
    "claim_block",
    "end_on_signals",
    "fetch",
    "free_ports",
    "may_skip",
    "scratch_folder",
    "wait_for",
]
