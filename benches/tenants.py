"""Measures what many tenants cost: the same relationships in 10 and in 10,000 stores, on one node that is told that it has 1 GiB.

Half of the stores are OpenFGA's. A schema has 25 types, and every tenth store has a schema of its own. Watches are open, and
the load goes to all stores. Last, one large store gets a storm of each kind of call, from clients that read slowly. Memory is
the node's anonymous memory, which the kernel cannot reclaim. The program exits with 1 if a figure misses its goal.

Usage: benches/run tenants QUORATE [--stores 10 10000] [--relationships 500000].
"""

import argparse
import asyncio
import itertools
import random
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped]
from harness import KEY, Cluster, end_on_signals, scratch_folder, wait_for

MEMORY_MIB, TYPES, LISTED = 1024, 25, 10
PERMISSIONS, OPENFGA = "/authzed.api.v1.PermissionsService/", "/openfga.v1.OpenFGAService/"
WATCH = "/authzed.api.v1.WatchService/Watch"
TOUCH = 2
CHECK, LIST, WRITE = "CPU time of a check, µs", f"CPU time of a list of {LISTED}, µs", "CPU time of a write, µs"
IDLE, HISTORY, MEMORY = "CPU time of an idle node, ms/s", "CPU time to remove the history, s", "peak memory, MiB"
MAX_RATIOS = {CHECK: 1.5, LIST: 1.5, WRITE: 1.5, IDLE: 2, HISTORY: 2}


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, value: int | str | bytes) -> bytes:
    """One field of a protobuf message."""
    if isinstance(value, int):
        return varint(number << 3) + varint(value)
    data = value.encode() if isinstance(value, str) else value
    return varint(number << 3 | 2) + varint(len(data)) + data


def fields(*values: int | str | bytes, first: int = 1) -> bytes:
    return b"".join(field(number, value) for number, value in enumerate(values, first))


def query(resource: str, relation: str, user: str, first: int = 1) -> bytes:
    return fields(fields("kind0", resource), relation, fields(fields("user", user)), first=first)


def schema(extra_type: str) -> str:
    return f"definition user {{}}\ndefinition {extra_type} {{}}\ndefinition team {{ relation member: user }}\n" + "".join(
        f"""definition kind{number} {{
  relation parent: kind{number // 2}
  relation owner: user
  relation editor: user | team#member
  relation viewer: user | team#member
  permission manage = owner + parent->manage
  permission edit = editor + manage + parent->edit
  permission view = viewer + edit + parent->view
}}
""" for number in range(TYPES))


def model(extra_type: str) -> dict[str, Any]:
    """The same as `schema`, for OpenFGA."""
    def definition(name: str, direct: dict[str, list[Any]], permissions: dict[str, list[str]]) -> dict[str, Any]:
        relations: dict[str, Any] = {relation: {"this": {}} for relation in direct}
        for permission, parts in permissions.items():
            inherited = {"tupleToUserset": {"tupleset": {"relation": "parent"}, "computedUserset": {"relation": permission}}}
            relations[permission] = {"union": {"child": [*({"computedUserset": {"relation": it}} for it in parts), inherited]}}
        metadata = {relation: {"directly_related_user_types": types} for relation, types in direct.items()}
        return {"type": name, "relations": relations, "metadata": {"relations": metadata}}

    user, team = {"type": "user"}, {"type": "team", "relation": "member"}
    direct = {"owner": [user], "editor": [user, team], "viewer": [user, team]}
    permissions = {"manage": ["owner"], "edit": ["editor", "manage"], "view": ["viewer", "edit"]}
    kinds = [definition(f"kind{n}", direct | {"parent": [{"type": f"kind{n // 2}"}]}, permissions) for n in range(TYPES)]
    types = [user, {"type": extra_type}, definition("team", {"member": [user]}, {}), *kinds]
    return {"schema_version": "1.1", "type_definitions": types}


@dataclass
class Store:
    """Its object `dN` has the viewer `uM`, where M is N // LISTED."""

    channel: Any
    name: str
    is_openfga: bool = False

    def open(self, method: str, message: bytes, *metadata: tuple[str, str]) -> Any:
        store = [("quorate-store", self.name)] if self.name and not self.is_openfga else []
        return self.channel.unary_stream(method)(message, metadata=[("authorization", f"Bearer {KEY}"), *store, *metadata])

    async def call(self, method: str, message: bytes) -> bytes:
        return b"".join([answer async for answer in self.open(method, message)])

    async def write(self, viewers: Iterable[tuple[str, str]]) -> None:
        if self.is_openfga:
            keys = b"".join(field(1, fields(f"user:{user}", "viewer", f"kind0:{name}")) for name, user in viewers)
            await self.call(OPENFGA + "Write", fields(self.name, keys))
        else:
            await self.call(PERMISSIONS + "WriteRelationships", touches(viewers))

    async def check(self, number: int) -> None:
        name, user = f"d{number}", f"u{number // LISTED}"
        if self.is_openfga:
            answer = await self.call(OPENFGA + "Check", fields(self.name, fields(f"user:{user}", "view", f"kind0:{name}")))
            assert answer.startswith(field(1, True)), answer
        else:
            answer = await self.call(PERMISSIONS + "CheckPermission", query(name, "view", user, first=2))
            assert answer.endswith(field(2, 2)), answer

    async def lookup(self, number: int) -> None:
        user = f"u{number // LISTED}"
        if self.is_openfga:
            answer = await self.call(OPENFGA + "ListObjects", fields(self.name, "", "kind0", "view", f"user:{user}"))
        else:
            answer = await self.call(PERMISSIONS + "LookupResources", resources_of(user))
        assert f"d{number}".encode() in answer, answer


def touches(viewers: Iterable[tuple[str, str]]) -> bytes:
    return b"".join(field(1, fields(TOUCH, query(name, "viewer", user))) for name, user in viewers)


def resources_of(user: str) -> bytes:
    return fields("kind0", "view", fields(fields("user", user)), first=2)


async def run_all(calls: Iterable[Awaitable[object]], at_once: int = 16) -> None:
    remaining = iter(calls)

    async def work() -> None:
        for call in remaining:
            await call

    await asyncio.gather(*(work() for _ in range(at_once)))


async def read(stream: Any, pause: float) -> str:
    """Reads a stream to its end, and returns its status."""
    try:
        async for _ in stream:
            await asyncio.sleep(pause)
    except grpc.RpcError as error:
        return str(error.code().name)
    return "OK"


class Node(Cluster):
    peak_mib = 0
    stores: Sequence[Store] = ()

    def connect(self) -> Any:
        options = {"use_local_subchannel_pool": 1, "enable_http_proxy": 0, "max_receive_message_length": -1, "http2.bdp_probe": 0}
        return grpc.aio.insecure_channel(f"127.0.0.1:{self.clients[0]}", [(f"grpc.{name}", it) for name, it in options.items()])

    async def sample_memory(self) -> None:
        while True:
            status = Path(f"/proc/{self.pids()[0]}/status").read_text()
            self.peak_mib = max(self.peak_mib, int(status.partition("RssAnon:")[2].split()[0]) >> 10)
            await asyncio.sleep(0.02)

    async def cpu_of(self, work: Awaitable[object]) -> float:
        before = self.cpu_seconds()
        await work
        return self.cpu_seconds() - before

    async def create(self, store: Store, extra_type: str) -> bytes:
        """Returns the ZedToken of a SpiceDB store's schema."""
        if not store.is_openfga:
            await Store(store.channel, "").call("/quorate.v1.StoreService/CreateStore", fields(store.name))
            return (await store.call("/authzed.api.v1.SchemaService/WriteSchema", fields(schema(extra_type))))[2:]
        store.name = (await asyncio.to_thread(self.post, 0, "/stores", {"name": store.name}, 60))[1]["id"]
        path = f"/stores/{store.name}/authorization-models"
        status, answer = await asyncio.to_thread(self.post, 0, path, model(extra_type), 60)
        assert status == 201, answer
        return b""


async def measure_load(node: Node, count: int, options: argparse.Namespace) -> dict[str, float]:
    channels, size, calls = [node.connect() for _ in range(9)], options.relationships // count, options.calls
    node.stores = stores = [Store(channels[n % len(channels)], f"tenant{n}", is_openfga=n % 2 == 1) for n in range(count)]
    await run_all(node.create(store, f"own{n}" if n % 20 in (0, 11) else "common") for n, store in enumerate(stores))
    parts = [range(first, min(first + 50, size)) for first in range(0, size, 50)]
    await run_all(store.write([(f"d{n}", f"u{n // LISTED}") for n in part]) for store in stores for part in parts)
    # No write concerns these watches, so that both runs send the same number of messages.
    watches = [store.open(WATCH, fields("team")) for store in itertools.islice(itertools.cycle(stores[::2]), options.watches)]
    await run_all(watch.initial_metadata() for watch in watches)
    await run_all(store.check(0) for store in stores)
    # The node fills its graphs in the background.
    for _ in range(60):
        if await node.cpu_of(asyncio.sleep(1)) < 0.05:
            break
    figures = {IDLE: await node.cpu_of(asyncio.sleep(options.seconds)) / options.seconds * 1e3}
    choose, new = random.Random(1), itertools.count()
    operations: dict[str, Callable[[Store], Awaitable[None]]] = {
        CHECK: lambda store: store.check(choose.randrange(size)),
        LIST: lambda store: store.lookup(choose.randrange(size)),
        WRITE: lambda store: store.write([(f"new{next(new)}", "writer")]),
    }
    for name, operation in operations.items():
        figures[name] = await node.cpu_of(run_all(map(operation, choose.choices(stores, k=calls)))) / calls * 1e6
    assert not any(watch.done() for watch in watches), "a watch has ended"
    await run_all(channel.close() for channel in channels)
    return figures | {MEMORY: node.peak_mib}


def remove_history(node: Node) -> float:
    """Restarts the node with a short history. Returns the CPU time until that history is collected and compacted."""
    applied = node.figures(0)['quorate_log_position{position="applied"}']
    node.stop(0)
    node.start(0, "--history-retain-ms=3000", "--history-retain-entries=1")
    node.await_ready(0)
    before = node.cpu_seconds()
    wait_for("the history expires", lambda: node.figures(0)['quorate_log_position{position="oldest"}'] >= applied - 1, pause=1)
    node.command(0, "cluster", "compact")
    used = node.cpu_seconds() - before
    node.stop(0)
    node.start(0)
    node.await_ready(0)
    return used


async def storms(node: Node, options: argparse.Namespace) -> dict[str, tuple[int, Counter[str]]]:
    """The peak memory during each storm, and how its calls ended."""
    store = Store(node.connect(), "large")
    token = await node.create(store, "common")
    parts = [range(first, first + 500) for first in range(0, options.relationships // 10, 500)]
    viewers = [[pair for n in part for pair in ((f"{n:036}", "ann"), ("all", f"{n:036}"))] for part in parts]
    await run_all(map(store.write, viewers), at_once=2)
    items = b"".join(field(2, query(f"{n:036}", "view", "ann")) for n in range(10_000))
    kinds: dict[str, tuple[str, bytes, Sequence[tuple[str, str]]]] = {
        "resumed watches": (WATCH, field(2, token), ()),
        "watches with a snapshot": (WATCH, b"", [("quorate-watch-snapshot", "true")]),
        "reads": (PERMISSIONS + "ReadRelationships", field(2, fields("kind0")), ()),
        "exports": (PERMISSIONS + "ExportBulkRelationships", b"", ()),
        "lookups of resources": (PERMISSIONS + "LookupResources", resources_of("ann"), ()),
        "lookups of subjects": (PERMISSIONS + "LookupSubjects", fields(fields("kind0", "all"), "view", "user", first=2), ()),
        "expansions": (PERMISSIONS + "ExpandPermissionTree", fields(fields("kind0", "all"), "view", first=2), ()),
        "bulk checks": (PERMISSIONS + "CheckBulkPermissions", items, ()),
        "bulk writes": (PERMISSIONS + "WriteRelationships", touches(viewers[0]), ()),
    }
    peaks = {}
    for name, (method, message, metadata) in kinds.items():
        node.peak_mib = 0
        clients = [Store(node.connect(), store.name) for _ in range(options.storm)]
        calls = [asyncio.create_task(read(client.open(method, message, *metadata), 0.2)) for client in clients]
        await asyncio.wait(calls, timeout=options.seconds)
        peaks[name] = node.peak_mib, Counter(call.result() if call.done() else "open" for call in calls)
        await run_all(client.channel.close() for client in clients)
        await asyncio.gather(*calls, return_exceptions=True)
    await store.channel.close()
    return peaks


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--stores", type=int, nargs=2, default=[10, 10_000])
    parser.add_argument("--relationships", type=int, default=500_000)
    parser.add_argument("--watches", type=int, default=1_000)
    parser.add_argument("--calls", type=int, default=20_000, help="of each measured kind")
    parser.add_argument("--storm", type=int, default=200, help="concurrent calls in a storm")
    parser.add_argument("--seconds", type=float, default=15, help="of idleness, and of each storm")
    options = parser.parse_args()
    flags = [f"--memory-mib={MEMORY_MIB}", "--request-timeout-ms=60000", "--evaluation-wait-ms=10000"]
    columns, began = [], time.monotonic()
    for count in options.stores:
        with scratch_folder(options.quorate) as folder, Node(folder, options.quorate, 1, flags) as node:
            node.form()
            sampling = asyncio.create_task(node.sample_memory())
            columns.append(await measure_load(node, count, options) | {HISTORY: remove_history(node)})
            if len(columns) == 2:
                # The storms meet a node whose caches are full again.
                async with node.connect() as channel:
                    await run_all(replace(store, channel=channel).check(0) for store in node.stores)
                peaks = await storms(node, options)
            sampling.cancel()
    few, many = columns
    ratios = {name: many[name] / max(few[name], 1e-9) for name in MAX_RATIOS}
    print(f"| | {options.stores[0]:,} stores | {options.stores[1]:,} stores | ratio | goal |\n|---|---|---|---|---|")
    for name, most in MAX_RATIOS.items():
        print(f"| {name} | {few[name]:,.1f} | {many[name]:,.1f} | {ratios[name]:.1f} | {most} |")
    print(f"| {MEMORY} | {few[MEMORY]:,} | {many[MEMORY]:,} | | {MEMORY_MIB:,} |")
    print(f"\n| {options.storm} at once | {MEMORY} | calls |\n|---|---|---|")
    for name, (mib, ends) in peaks.items():
        print(f"| {name} | {mib:,} | {', '.join(f'{number} {end}' for end, number in ends.items())} |")
    print(f"\nThe run took {time.monotonic() - began:.0f} s.")
    peak = max(many[MEMORY], *(mib for mib, _ in peaks.values()))
    return int(peak >= MEMORY_MIB or any(ratios[name] > most for name, most in MAX_RATIOS.items()))


if __name__ == "__main__":
    end_on_signals()
    sys.exit(asyncio.run(main()))
