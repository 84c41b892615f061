"""Ends calls on every route of a node and an edge in every way. Afterwards, both must be as idle as before, with the same
threads, sockets, gauges and free limits, and must stop cleanly."""

import argparse
import itertools
import re
import sys
import time
from collections import deque
from collections.abc import Iterator

from endings import Calls, Ending, end_calls
from examples import Examples
from harness import calm, end_on_signals, scratch_folder
from routes import Route, all_routes
from servers import Servers
from usage import EVICTION_SECONDS, SERVERS, Usage, idle_usage, room

# So many stalled calls stay open at once: fewer than the node admits.
STALLED_CALLS = 600
# Memory leaks if it grows by more than this in every pass.
GROWTH_MIB = 20
# Idle threads end after a while, so the usage is measured up to so many times.
MEASUREMENTS = 10
STOP_SECONDS = 30


def end_all(servers: Servers, routes: list[Route], ending: Ending, pairs: int) -> set[str]:
    """Returns the routes that gave an answer."""
    kept, answered = deque[Calls](), set()

    def keep_only(count: int) -> None:
        while 2 * pairs * len(kept) > count:
            for connection in kept.popleft().sockets:
                connection.close()

    for route in routes:
        try:
            kept.append(calls := end_calls(servers, route, ending, pairs))
        except OSError as error:
            error.add_note(f"at {route}, {ending.name}")
            raise
        if calls.has_answer:
            answered.add(str(route))
        keep_only(STALLED_CALLS if ending.stalls else 0)
    if ending is Ending.NEVER_READ:
        time.sleep(EVICTION_SECONDS)
    keep_only(0)
    return answered


def settled_usage(servers: Servers, first: Usage) -> Usage:
    for _ in range(MEASUREMENTS):
        if not any((usage := idle_usage(servers)).growth_since(first)):
            break
    return usage


def leaks(servers: Servers, options: argparse.Namespace) -> Iterator[str]:
    examples = Examples(servers)
    routes = [route for route in all_routes(servers, examples) if re.search(options.only, str(route))]
    first_room = room(servers, examples)
    calm([servers], patience_s=60, pause_s=2)
    first = idle_usage(servers)
    print(f"{len(routes)} routes; {first_room}\nbefore: {first}")
    usages, answered = [], set()
    for number in range(1, options.passes + 1):
        answers = {ending: end_all(servers, routes, ending, options.pairs) for ending in Ending}
        answered |= answers[Ending.COMPLETED]
        usages.append(usage := settled_usage(servers, first))
        print(f"after pass {number}: {usage}")
        yield from usage.growth_since(first)
    last_room = room(servers, examples)
    print(f"{len(answered)} routes gave answers, the others only errors; {last_room}")
    if len(answered) <= len(routes) * (0.4 if options.only else 0.7):
        yield f"too few routes gave answers; not these: {sorted(set(map(str, routes)) - answered)}"
    if last_room.has_shrunk_since(first_room):
        yield f"the limits admit less: {first_room}, then {last_room}"
    for server in SERVERS:
        mib = [usage.processes[server]["MiB"] for usage in usages]
        if len(mib) > 2 and all(after > before + GROWTH_MIB for before, after in itertools.pairwise(mib)):
            yield f"the {server} grew in each pass: {mib} MiB"


def unclean_stops(servers: Servers) -> Iterator[str]:
    for server, key in reversed(SERVERS.items()):
        begun = time.monotonic()
        status, seconds = servers.stop(key), time.monotonic() - begun
        if status or seconds > STOP_SECONDS:
            yield f"the {server} ended with status {status} after {seconds:.0f} s"
        yield from [f"{server}: {line}" for line in servers.log(key).read_text().splitlines() if "panicked" in line][:3]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--only", default="", metavar="REGEX", help="only routes with such a name, as in 'edge.*Lookup'")
    parser.add_argument("--pairs", type=int, default=2, help="of calls, for each route and ending in each pass")
    parser.add_argument("--passes", type=int, default=3, help="a leak of memory shows only with three or more")
    options = parser.parse_args()
    end_on_signals()
    with scratch_folder(options.binary) as folder, Servers(folder, options.binary) as servers:
        servers.set_up()
        faults = [*leaks(servers, options), *unclean_stops(servers)]
    for fault in faults:
        print(f"FAULT: {fault}")
    print(f"test leaks::every-route-ended-every-way ... {'FAILED' if faults else 'ok'}")
    return int(bool(faults))


if __name__ == "__main__":
    sys.exit(main())
