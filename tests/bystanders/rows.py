"""The table: each disturber, the deployment that it needs, and the only failures that it excuses."""

from collections.abc import Callable
from dataclasses import dataclass

import floods
import listeners
import readers
import tenants
import writers
from bystanders import Bystander
from deployment import DOCUMENTS, OWN
from disturbance import Disturbance
from tally import LATE, REFUSED

NOTHING = frozenset[str]()
LONG_LIST = 50_000


def own_reads_may_be_refused(bystander: Bystander) -> frozenset[str]:
    return NOTHING if bystander.is_change else own_calls_may_be_refused(bystander)


def own_calls_may_be_refused(bystander: Bystander) -> frozenset[str]:
    """An edge has a key of its own."""
    return REFUSED if bystander.store == OWN and not bystander.is_at_edge else NOTHING


def late_without_a_quorum(bystander: Bystander) -> frozenset[str]:
    return LATE if bystander.needs_quorum or bystander.is_change or bystander.is_at_edge else NOTHING


@dataclass(frozen=True)
class Row:
    disturb: Callable[[Disturbance], None]
    excuses: Callable[[Bystander], frozenset[str]] = lambda _: NOTHING
    # The length of the long list in the disturber's store.
    documents: int = DOCUMENTS
    nodes: int = 1
    flags: tuple[str, ...] = ()
    has_mtls: bool = False
    # A connection that has long been idle yields its place, and rightly takes that of a running watch when it comes back.
    needs_busy_bystanders: bool = False


FEW_CONNECTIONS = (f"--connections={listeners.CONNECTIONS}",)
ROWS = {
    "hung-watches": Row(readers.hung_watches),
    "slow-watches": Row(readers.slow_watches),
    "unread-lookups": Row(readers.unread_lookups, documents=LONG_LIST),
    "unread-lookups-at-an-edge": Row(readers.unread_lookups_at_an_edge),
    "steady-lookups": Row(readers.steady_lookups, documents=LONG_LIST),
    "exports": Row(readers.exports, documents=LONG_LIST),
    "import": Row(writers.an_import),
    "large-deletions": Row(writers.large_deletions),
    # With this flag, the node keeps answering reads without a quorum.
    "writes-without-a-quorum": Row(
        writers.writes_without_a_quorum, late_without_a_quorum, nodes=3, flags=("--max-staleness-ms=600000",)
    ),
    "writes-that-await-an-edge": Row(writers.writes_that_await_an_edge),
    "flood-of-checks": Row(floods.flood_of_checks, own_reads_may_be_refused),
    "flood-of-writes": Row(floods.flood_of_writes, own_calls_may_be_refused),
    "flood-of-expiring-writes": Row(floods.flood_of_expiring_writes, own_calls_may_be_refused),
    "full-listener": Row(listeners.full_listener, flags=FEW_CONNECTIONS, needs_busy_bystanders=True),
    "full-mtls-listener": Row(listeners.full_listener, flags=FEW_CONNECTIONS, has_mtls=True, needs_busy_bystanders=True),
    "costly-schemas": Row(tenants.costly_schemas),
}

# A sample has one row of each group. The other rows take too long in an unoptimised build, or their outcome depends on speed.
SAMPLE_GROUPS = [
    ["hung-watches", "slow-watches"],
    ["unread-lookups-at-an-edge", "unread-lookups"],
    ["exports", "steady-lookups"],
]
