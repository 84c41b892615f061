"""Measures what many tenants cost: the same relationships in 10 and in 10,000 stores, on one node that is told that it has 1 GiB.

Half of the stores are OpenFGA's. A schema has 25 types, and every tenth store has a schema of its own. Watches are open, and
the load goes to all stores. Last, one large store gets a storm of each kind of call, from clients that read slowly. Memory is
the node's anonymous memory, which the kernel cannot reclaim. The removal of history is forced by a full compaction, whose own
cost is measured by a second one, and subtracted.

A real OpenFGA on PostgreSQL then gets the same calls, in fewer stores of the same size, since each takes megabytes there. It has
no watches. Its CPU time includes PostgreSQL's, but its memory does not.

Each figure is printed when it is known. A step that fails or is late leaves its cell empty. The program then exits with 1, as it
does if a figure misses its goal.

Usage: benches/run tenants QUORATE [--stores 10 10000] [--relationships 500000] [--write FILE.md].
"""

import argparse
import asyncio
import functools
import itertools
import os
import platform
import random
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc  # type: ignore[import-untyped]
import tables
from grpc_client import MINIMIZE_LATENCY
from harness import KEY, Cluster, Postgres, end_on_signals, scratch_folder
from openfga import OpenFGA
from peers import peer_program

MEMORY_MIB, TYPES, LISTED = 1024, 25, 10
PERMISSIONS, OPENFGA = "/authzed.api.v1.PermissionsService/", "/openfga.v1.OpenFGAService/"
WATCH = "/authzed.api.v1.WatchService/Watch"
TOUCH = 2
CHECK, LIST, WRITE, UNWATCHED = "check, µs", f"list of {LISTED}, µs", "write, µs", "write without watches, µs"
IDLE, HISTORY, COMPACTION, MEMORY = "idle, ms/s", "removal of history, s", "full compaction, s", "peak memory, MiB"
MAX_RATIOS = {CHECK: 1.5, LIST: 1.5, WRITE: 1.5, IDLE: 2, HISTORY: 2}
FLAGS = ("--request-timeout-ms=60000", "--evaluation-wait-ms=10000")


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


def repeated(number: int, values: Iterable[bytes]) -> bytes:
    return b"".join(field(number, value) for value in values)


def first_field(message: bytes) -> bytes:
    """The first field of a message, which must be shorter than 128 bytes."""
    return message[2 : 2 + message[1]]


@functools.lru_cache(maxsize=1024)
def query(resource: str, relation: str, user: str, first: int = 1) -> bytes:
    return fields(fields("kind0", resource), relation, fields(fields("user", user)), first=first)


@functools.lru_cache(maxsize=1024)
def tuple_key(resource: str, relation: str, user: str) -> bytes:
    return fields(f"user:{user}", relation, f"kind0:{resource}")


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


@functools.cache
def type_definitions() -> bytes:
    """The same as `schema` without its extra type, as fields of OpenFGA's WriteAuthorizationModelRequest."""
    def definition(name: str, direct: dict[str, list[bytes]], permissions: dict[str, list[str]]) -> bytes:
        usersets = dict.fromkeys(direct, field(1, b""))
        for permission, parts in permissions.items():
            inherited = field(3, fields(field(2, "parent"), field(2, permission)))
            usersets[permission] = field(4, repeated(1, [*(field(2, field(2, part)) for part in parts), inherited]))
        metadata = repeated(1, (fields(relation, repeated(1, types)) for relation, types in direct.items()))
        return field(1, name) + repeated(2, itertools.starmap(fields, usersets.items())) + field(3, metadata)

    user, team = fields("user"), fields("team", "member")
    direct = {"owner": [user], "editor": [user, team], "viewer": [user, team]}
    permissions = {"manage": ["owner"], "edit": ["editor", "manage"], "view": ["viewer", "edit"]}
    kinds = [definition(f"kind{n}", direct | {"parent": [fields(f"kind{n // 2}")]}, permissions) for n in range(TYPES)]
    return repeated(2, [user, definition("team", {"member": [user]}, {}), *kinds])


@dataclass
class Store:
    """Its object `dN` has the viewer `uM`, where M is N // LISTED."""

    channel: Any
    name: str
    is_openfga: bool = False
    # The id of the model, or the ZedToken of the schema.
    version: bytes = b""

    def open(self, method: str, message: bytes, *metadata: tuple[str, str]) -> Any:
        store = [("quorate-store", self.name)] if self.name and not self.is_openfga else []
        return self.channel.unary_stream(method)(message, metadata=[("authorization", f"Bearer {KEY}"), *store, *metadata])

    async def call(self, method: str, message: bytes) -> bytes:
        return b"".join([answer async for answer in self.open(method, message)])

    async def create(self, extra_type: str) -> None:
        if self.is_openfga:
            self.name = first_field(await self.call(OPENFGA + "CreateStore", fields(self.name))).decode()
            model = fields(self.name, fields(extra_type), "1.1") + type_definitions()
            self.version = first_field(await self.call(OPENFGA + "WriteAuthorizationModel", model))
        else:
            await Store(self.channel, "").call("/quorate.v1.StoreService/CreateStore", fields(self.name))
            self.version = first_field(await self.call("/authzed.api.v1.SchemaService/WriteSchema", fields(schema(extra_type))))

    async def write(self, viewers: Iterable[tuple[str, str]]) -> None:
        if self.is_openfga:
            keys = repeated(1, (tuple_key(name, "viewer", user) for name, user in viewers))
            await self.call(OPENFGA + "Write", fields(self.name, keys) + field(4, self.version))
        else:
            await self.call(PERMISSIONS + "WriteRelationships", touches(viewers))

    async def check(self, number: int) -> None:
        name, user = f"d{number}", f"u{number // LISTED}"
        if self.is_openfga:
            key = tuple_key(name, "view", user)
            answer = await self.call(OPENFGA + "Check", fields(self.name, key) + field(4, self.version))
            assert answer.startswith(field(1, True)), answer
        else:
            answer = await self.call(PERMISSIONS + "CheckPermission", MINIMIZE_LATENCY + query(name, "view", user, first=2))
            assert answer.endswith(field(2, 2)), answer

    async def lookup(self, number: int) -> None:
        user = f"u{number // LISTED}"
        if self.is_openfga:
            answer = await self.call(OPENFGA + "ListObjects", fields(self.name, self.version, "kind0", "view", f"user:{user}"))
        else:
            answer = await self.call(PERMISSIONS + "LookupResources", resources_of(user))
        assert f"d{number}".encode() in answer, answer


def touches(viewers: Iterable[tuple[str, str]]) -> bytes:
    return repeated(1, (fields(TOUCH, query(name, "viewer", user)) for name, user in viewers))


def resources_of(user: str) -> bytes:
    return MINIMIZE_LATENCY + fields("kind0", "view", fields(fields("user", user)), first=2)


async def run_all(calls: Iterable[Awaitable[object]], at_once: int = 16) -> int:
    """Returns the number of calls. A call that fails cancels the others."""
    remaining, done = iter(calls), itertools.count()

    async def work() -> None:
        for call in remaining:
            await call
            next(done)

    async with asyncio.TaskGroup() as workers:
        for _ in range(at_once):
            workers.create_task(work())
    return next(done)


async def read(stream: Any, pause: float) -> str:
    """Reads a stream to its end, and returns its status."""
    try:
        async for _ in stream:
            await asyncio.sleep(pause)
    except grpc.RpcError as error:
        return str(error.code().name)
    return "OK"


class Node(Cluster):
    def cpu_seconds(self) -> float:
        """From the process's CPU clock (clock_getcpuclockid), since an idle node uses too few ticks to compare."""
        return time.clock_gettime(~self.pids()[0] << 3 | 2)

    def restart(self, *flags: str) -> None:
        self.stop(0)
        self.start(0, *flags)
        self.await_ready(0)

    def position(self, name: str) -> float:
        return self.figures(0).get(f'quorate_log_position{{position="{name}"}}', 0)


class Run:
    """The measurements of one server with one number of stores."""

    server: Node | OpenFGA

    def __init__(self, title: str, options: argparse.Namespace, began: float) -> None:
        self.title, self.options, self.began = title, options, began
        self.figures: dict[str, float] = {}
        self.storms: dict[str, int] = {}
        self.stores: list[Store] = []
        self.peak_mib, self.has_failed = 0, False

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {self.title}: {text}", flush=True)

    def record(self, name: str, figure: float) -> None:
        self.figures[name] = figure
        self.say(f"{name}: {figure:,.1f}")

    @asynccontextmanager
    async def step(self, name: str, seconds: float) -> AsyncIterator[None]:
        """Reports a block that fails or is late, and goes on after that block."""
        try:
            async with asyncio.timeout(seconds):
                yield
        except Exception as error:  # noqa: BLE001
            self.has_failed = True
            self.say(f"{name}: FAILED: {error!r:.600}")

    @asynccontextmanager
    async def serve(self, server: Node | OpenFGA) -> AsyncIterator[None]:
        """Runs `server`, and samples its memory."""
        async def sample() -> None:
            while True:
                # The process may have ended.
                with suppress(OSError, LookupError):
                    status = Path(f"/proc/{server.processes[0].pid}/status").read_text()
                    self.peak_mib = max(self.peak_mib, int(status.partition("RssAnon:")[2].split()[0]) >> 10)
                await asyncio.sleep(0.02)

        self.server, sampling = server, asyncio.create_task(sample())
        try:
            with server:
                server.form()
                yield
        finally:
            sampling.cancel()

    def connect(self) -> Any:
        options = {"use_local_subchannel_pool": 1, "enable_http_proxy": 0, "max_receive_message_length": -1, "http2.bdp_probe": 0}
        address = f"127.0.0.1:{self.server.clients[0]}"
        return grpc.aio.insecure_channel(address, [(f"grpc.{name}", value) for name, value in options.items()])

    async def cpu_of(self, work: Awaitable[object]) -> float:
        before = self.server.cpu_seconds()
        await work
        return self.server.cpu_seconds() - before

    async def settle(self, seconds: int) -> None:
        """Waits until the work in the background has ended, such as the filling of graphs."""
        for _ in range(seconds):
            if await self.cpu_of(asyncio.sleep(1)) < 0.05:
                return

    async def load(self, count: int, size: int) -> None:
        channels, is_peer = [self.connect() for _ in range(9)], isinstance(self.server, OpenFGA)
        self.stores = [Store(channels[n % len(channels)], f"tenant{n}", is_peer or n % 2 == 1) for n in range(count)]
        await run_all(store.create(f"own{n}" if n % 20 in (0, 11) else "common") for n, store in enumerate(self.stores))
        self.say("created")
        parts = ([(f"d{n}", f"u{n // LISTED}") for n in range(first, min(first + 50, size))] for first in range(0, size, 50))
        await run_all(store.write(part) for part in parts for store in self.stores)
        self.say("loaded")

    async def warm_up(self) -> None:
        await run_all(store.check(0) for store in self.stores)
        await self.settle(20)
        if isinstance(self.server, Node):
            metrics = self.server.figures(0)
            held, size = metrics.get("quorate_graph_relationships", 0), metrics.get('quorate_store_bytes{part="graph"}', 0)
            self.say(f"graphs of {size / 2**20:.1f} MiB hold {held:,.0f} relationships")

    async def measure_calls(self, names: Iterable[str], size: int, seconds: float) -> None:
        """Each kind of call ends after `seconds`, even if fewer calls were made than the options say."""
        async def measure(name: str) -> None:
            choose, new, end = random.Random(name), itertools.count(), time.monotonic() + seconds
            operations: dict[str, Callable[[Store], Awaitable[None]]] = {
                CHECK: lambda store: store.check(choose.randrange(size)),
                LIST: lambda store: store.lookup(choose.randrange(size)),
                WRITE: lambda store: store.write([(f"new{next(new)}", "writer")]),
                UNWATCHED: lambda store: store.write([(f"late{next(new)}", "writer")]),
            }
            stores = itertools.takewhile(lambda _: time.monotonic() < end, choose.choices(self.stores, k=self.options.calls))
            before = self.server.cpu_seconds()
            calls = await run_all(map(operations[name], stores))
            self.record(name, (self.server.cpu_seconds() - before) / calls * 1e6)

        for name in names:
            async with self.step(name, seconds + 15):
                await measure(name)

    async def measure_node(self, node: Node, size: int) -> None:
        # The daily scrub begins a minute after the start, and takes ten times the CPU time of an idle node.
        async with self.step("the first scrub", 150):
            while not node.figures(0).get("quorate_scrubs_total"):
                await asyncio.sleep(2)
        self.say("scrubbed")
        async with self.step("watches", 150):
            # No write concerns these watches, so that both runs send the same number of messages.
            watched = itertools.islice(itertools.cycle(self.stores[::2]), self.options.watches)
            watches = [store.open(WATCH, fields("team")) for store in watched]
            await run_all(watch.initial_metadata() for watch in watches)
            await self.warm_up()
            seconds = 2 * self.options.seconds
            self.record(IDLE, await self.cpu_of(asyncio.sleep(seconds)) / seconds * 1e3)
            await self.measure_calls([CHECK, LIST, WRITE], size, 20)
            cancelled = [watch.cancel() for watch in watches]
            assert all(cancelled), "a watch has ended"
        # With few stores, each write wakes many watches, which flatters the ratio.
        await self.settle(5)
        await self.measure_calls([UNWATCHED], size, 20)
        self.record(MEMORY, self.peak_mib)

    async def remove_history(self, node: Node) -> None:
        applied = node.position("applied")
        assert applied, "the node has no metrics"
        await run_all(channel.close() for channel in {store.channel for store in self.stores})
        node.restart("--history-retain-ms=3000", "--history-retain-entries=1")
        before = node.cpu_seconds()
        while node.position("oldest") < applied - 1:
            await asyncio.sleep(0.5)
        await asyncio.to_thread(node.command, 0, "cluster", "compact")
        both = node.cpu_seconds() - before
        self.record(COMPACTION, await self.cpu_of(asyncio.to_thread(node.command, 0, "cluster", "compact")))
        self.record(HISTORY, both - self.figures[COMPACTION])

    async def storm(self, name: str, method: str, message: bytes, *metadata: tuple[str, str]) -> None:
        async with self.step(name, self.options.seconds + 20):
            await self.settle(3)
            self.peak_mib = 0
            clients = [Store(self.connect(), "large") for _ in range(self.options.storm)]
            calls = [asyncio.create_task(read(client.open(method, message, *metadata), 0.2)) for client in clients]
            await asyncio.wait(calls, timeout=self.options.seconds)
            ends = Counter(call.result() if call.done() else "open" for call in calls)
            await run_all(client.channel.close() for client in clients)
            await asyncio.gather(*calls, return_exceptions=True)
            self.say(f"{name}: {self.peak_mib:,} MiB; {dict(ends)}")
            assert ends["OK"] or ends["open"], "no call was served"
            self.storms[name] = self.peak_mib

    async def measure_storms(self, node: Node) -> None:
        node.restart()
        large = Store(self.connect(), "large")
        for store in self.stores:
            store.channel = large.channel
        await large.create("common")
        parts = [range(first, first + 500) for first in range(0, self.options.relationships // 10, 500)]
        viewers = [[pair for n in part for pair in ((f"{n:036}", "ann"), ("all", f"{n:036}"))] for part in parts]
        await run_all(map(large.write, viewers), at_once=2)
        # The storms meet a node whose caches are full again.
        await self.warm_up()
        everybody = fields(fields("kind0", "all"), "view", first=2)
        items = repeated(2, (query(f"{n:036}", "view", "ann") for n in range(10_000)))
        await self.storm("resumed watches", WATCH, field(2, large.version))
        await self.storm("watches with a snapshot", WATCH, b"", ("quorate-watch-snapshot", "true"))
        await self.storm("reads", PERMISSIONS + "ReadRelationships", field(2, fields("kind0")))
        await self.storm("exports", PERMISSIONS + "ExportBulkRelationships", b"")
        await self.storm("lookups of resources", PERMISSIONS + "LookupResources", resources_of("ann"))
        await self.storm("lookups of subjects", PERMISSIONS + "LookupSubjects", everybody + field(4, "user"))
        await self.storm("expansions", PERMISSIONS + "ExpandPermissionTree", everybody)
        await self.storm("bulk checks", PERMISSIONS + "CheckBulkPermissions", items)
        await self.storm("bulk writes", PERMISSIONS + "WriteRelationships", touches(viewers[0]))


def report(few: Run, many: Run, peer: Run) -> tuple[str, bool]:
    """The tables, and whether every goal is met."""
    ratios = {name: figure / few.figures[name] for name, figure in many.figures.items() if few.figures.get(name, 0) > 0}

    def row(name: str) -> list[str]:
        figures = (column.get(name) for column in (few.figures, many.figures, ratios, MAX_RATIOS, peer.figures))
        return [name, *("–" if figure is None else f"{figure:,.0f}" if figure >= 20 else f"{figure:.1f}" for figure in figures)]

    rows = [row(name) for name in (CHECK, LIST, WRITE, UNWATCHED, IDLE, HISTORY, COMPACTION, MEMORY)]
    parts = [
        f"Measured on {platform.system()} {platform.machine()}, {os.cpu_count()} CPUs, once. Times are CPU times.",
        tables.lines([few.title, many.title, "ratio", "goal", peer.title], rows),
        tables.lines([MEMORY], [[f"{many.options.storm} {name}", f"{mib:,}"] for name, mib in many.storms.items()]),
    ]
    fits = max([many.figures.get(MEMORY, MEMORY_MIB), *many.storms.values()]) < MEMORY_MIB
    return "\n\n".join(parts), fits and all(name in ratios and ratios[name] <= most for name, most in MAX_RATIOS.items())


async def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--stores", type=int, nargs=2, default=[10, 10_000])
    parser.add_argument("--openfga-stores", type=int, default=500, help="0 leaves OpenFGA out")
    parser.add_argument("--relationships", type=int, default=500_000)
    parser.add_argument("--watches", type=int, default=1_000)
    parser.add_argument("--calls", type=int, default=5_000, help="of each measured kind")
    parser.add_argument("--storm", type=int, default=200, help="concurrent calls in a storm")
    parser.add_argument("--seconds", type=float, default=5, help="of each storm; the node idles twice as long")
    parser.add_argument("--time-limit", type=float, default=570, help="in seconds, after which the run reports what it has")
    parser.add_argument("--write", type=Path, help="the page that gets the tables")
    options = parser.parse_args()
    program = peer_program("openfga", Path(options.quorate).absolute().parent / "bench") if options.openfga_stores else None
    began = time.monotonic()
    end = began + options.time_limit
    few, many = (Run(f"{count:,} stores", options, began) for count in options.stores)
    peer = Run("OpenFGA", options, began)
    with scratch_folder(options.quorate) as folder:
        for number, (run, count) in enumerate(zip((few, many), options.stores)):
            node, size = Node(folder / str(number), options.quorate, 1, FLAGS), options.relationships // count
            node.environment["QUORATE_MEMORY_MIB"] = str(MEMORY_MIB)
            async with run.step("the run", end - time.monotonic()), run.serve(node):
                await run.load(count, size)
                await run.measure_node(node, size)
                async with run.step(HISTORY, 60):
                    await run.remove_history(node)
                if run is many:
                    await run.measure_storms(node)
        if program:
            async with peer.step("the run", end - time.monotonic()):
                with Postgres() as postgres:
                    server = OpenFGA(folder, program, postgres)
                    peer.title = f"{server.describe()}, {options.openfga_stores:,} stores"
                    async with peer.serve(server):
                        await peer.load(options.openfga_stores, size)
                        postgres.sql("VACUUM ANALYZE")
                        await peer.warm_up()
                        await peer.measure_calls([CHECK, LIST, UNWATCHED], size, options.seconds)
                        peer.record(MEMORY, peer.peak_mib)
    text, meets_goals = report(few, many, peer)
    print(f"\n{text}")
    if options.write:
        tables.write_into(options.write, text, "tenants")
    return int(not meets_goals or any(run.has_failed for run in (few, many, peer)))


if __name__ == "__main__":
    end_on_signals()
    sys.exit(asyncio.run(main()))
