"""What ends a watch: a `with` block, `close()` of a client, and `close()` of the watch. Each test runs with both clients."""

import asyncio
import contextvars
import inspect
import pickle
import uuid
from collections.abc import AsyncIterator, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from typing import Any

import pytest
from quorate_client import AsyncClient, Client, Items

ANN = ("note:1", "view", "user:ann")
PATIENCE = 120


async def result_of(returned: Any) -> Any:
    return await returned if inspect.isawaitable(returned) else returned


@asynccontextmanager
async def block(client: Any) -> AsyncIterator[None]:
    if isinstance(client, Client):
        with client:
            yield
    else:
        async with client:
            yield


async def read(changes: Any) -> bool:
    """Whether the watch gives another change. A blocking watch is read in another thread."""
    reading = asyncio.to_thread(next, changes, None) if isinstance(changes, Items) else anext(changes, None)
    return await asyncio.wait_for(reading, PATIENCE) is not None


async def close(changes: Any) -> None:
    if isinstance(changes, Items):
        changes.close()
    else:
        await changes.aclose()


async def in_task(function: Callable[[], Any]) -> Any:
    async def call() -> Any:
        return await result_of(function())

    return await asyncio.create_task(call())


async def elsewhere(function: Callable[[], Any]) -> Any:
    """In a task that the caller's blocks have not started."""
    return await contextvars.Context().run(asyncio.create_task, in_task(function))


async def waiting_reader(changes: Any) -> asyncio.Task[None]:
    """A task that has read the first change, and waits for more until the watch ends."""

    async def read_all() -> None:
        while await read(changes):
            pass

    assert await read(changes)
    reader = asyncio.create_task(read_all())
    while not changes._watch.is_reading:
        assert not reader.done()
        await asyncio.sleep(0.01)
    return reader


class Trial:
    def __init__(self, writer: Client, kind: Any, caplog: pytest.LogCaptureFixture) -> None:
        self.client, self.kind = kind.from_env(timeout=300), kind
        self._writer, self._caplog = writer, caplog

    def run(self, main: Coroutine[Any, Any, None]) -> None:
        async def run_and_close() -> None:
            try:
                await main
            finally:
                await result_of(self.client.close())

        asyncio.run(run_and_close())

    async def go_on(self, *watches: Any) -> list[bool]:
        """Whether each watch gives another change."""
        self._writer.grant(("note", uuid.uuid4()), "viewer", "user:ann")
        return [await read(it) for it in watches]

    def warnings(self) -> list[str]:
        records = (it for it in self._caplog.records if it.levelname == "WARNING" and "watch that was being read" in it.message)
        return [it.message.partition(" has ended")[0] for it in records]


@pytest.fixture(params=[Client, AsyncClient])
def trial(client: Client, request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture) -> Trial:
    return Trial(client, request.param, caplog)


@pytest.mark.parametrize("use", ["a check", "a derived client's check", "an unread watch"])
def test_a_block_of_a_used_client_ends_only_the_watches_that_it_created(trial: Trial, use: str) -> None:
    async def main() -> None:
        client, earlier = trial.client, []
        if use == "an unread watch":
            earlier.append(client.watch())
        else:
            await result_of((client if use == "a check" else client.with_actor("ann")).check(*ANN))
        async with block(client):
            own = [client.watch(), client.with_actor("ann").watch()]
            in_thread = await asyncio.get_running_loop().run_in_executor(None, client.watch)
            others = [in_thread, await elsewhere(client.watch), *earlier]
            assert all([await read(it) for it in others])
            reader = await waiting_reader(own[0])
        await reader
        assert await trial.go_on(*own) == [False, False] and all(await trial.go_on(*others))
        assert trial.warnings() == ["the end of a `with` block"]

    trial.run(main())


def test_each_block_ends_the_watches_of_the_tasks_that_it_started(trial: Trial) -> None:
    async def main() -> None:
        for _ in range(3):
            async with block(trial.client):
                reader = await waiting_reader(await in_task(trial.client.watch))
            await asyncio.wait_for(reader, PATIENCE)

    trial.run(main())


def test_a_block_of_an_unused_client_ends_all_watches(trial: Trial) -> None:
    async def main() -> None:
        client, derived = trial.client, trial.client.with_actor("ann")
        async with block(client):
            watches = [client.watch(), await asyncio.to_thread(client.watch), await in_task(derived.watch)]
            readers = [await waiting_reader(it) for it in watches]
        await asyncio.gather(*readers)
        assert len(trial.warnings()) == 3

    trial.run(main())


def test_nested_and_overlapping_blocks_each_end_their_own_watches(trial: Trial) -> None:
    async def main() -> None:
        client, has_entered, may_leave = trial.client, asyncio.Event(), asyncio.Event()

        async def job() -> Any:
            async with block(client):
                changes = client.watch()
                has_entered.set()
                await may_leave.wait()
                assert await read(changes)
            return changes

        async with block(client):
            outer = client.watch()
            async with block(client):
                inner, other = client.watch(), asyncio.create_task(elsewhere(job))
                await has_entered.wait()
            assert await trial.go_on(outer, inner) == [True, False]
            may_leave.set()
            assert await trial.go_on(outer, await other) == [True, False]
        assert await trial.go_on(outer) == [False]

    trial.run(main())


def test_a_block_may_end_in_another_task(trial: Trial) -> None:
    async def main() -> None:
        lasting, job = trial.client.watch(), block(trial.client)
        await in_task(job.__aenter__)
        await in_task(lambda: job.__aexit__(None, None, None))
        assert await trial.go_on(lasting) == [True]

    trial.run(main())


def test_a_block_outside_the_loop_has_the_watches_of_its_threads_tasks(client: Client) -> None:
    with ThreadPoolExecutor(1) as thread, client:
        own, other = asyncio.run(in_task(client.watch)), thread.submit(client.watch).result()
    assert list(own) == [] and next(other).zookie


def test_a_block_of_a_derived_client_ends_all_its_own_watches(trial: Trial) -> None:
    async def main() -> None:
        derived = trial.client.with_store("default")
        earlier = derived.watch()
        reader = await waiting_reader(earlier)
        async with block(derived):
            watches = [await in_task(derived.watch), trial.client.watch()]
        await reader
        assert await trial.go_on(*watches) == [False, True] and len(trial.warnings()) == 1

    trial.run(main())


def test_close_ends_all_watches_and_warns_of_each_reader(trial: Trial) -> None:
    async def main() -> None:
        waited_for, busy, unread, closed = (trial.client.with_actor("ann").watch() for _ in range(4))
        reader = await waiting_reader(waited_for)
        assert await read(busy) and await read(closed)
        await close(closed)
        async with block(trial.client):
            await result_of(trial.client.close())
            assert trial.warnings() == ["close() of a client"]
        await reader
        assert await trial.go_on(waited_for, busy, busy, unread, closed) == [False] * 5
        assert trial.warnings() == ["close() of a client"] * 2

    trial.run(main())


@pytest.mark.parametrize("from_thread", [False, True])
@pytest.mark.parametrize("is_waited_for", [False, True])
def test_a_watch_can_be_closed_from_elsewhere(trial: Trial, from_thread: bool, is_waited_for: bool) -> None:
    async def main() -> None:
        changes, other = trial.client.watch(existing=True), trial.client.watch()
        readers = [await waiting_reader(changes)] if is_waited_for else []
        assert readers or await read(changes)
        await (asyncio.to_thread(asyncio.run, close(changes)) if from_thread else close(changes))
        await asyncio.gather(*readers)
        assert await trial.go_on(changes, other) == [False, True] and trial.warnings() == []

    trial.run(main())


def test_a_block_calls_the_close_of_a_subclass(trial: Trial) -> None:
    async def main() -> None:
        closed = []

        class Own(trial.kind):  # type: ignore[misc, name-defined]
            def close(self) -> Any:
                closed.append(self)
                return super().close()

        trial.client = client = Own.from_env(timeout=300)
        lasting = client.watch()
        async with block(client):
            pass
        assert closed == [client] and await trial.go_on(lasting) == [True]

    trial.run(main())


def test_a_client_with_a_watch_can_be_pickled(client: Client) -> None:
    changes = client.watch()
    with pickle.loads(pickle.dumps(client)) as copied:
        own = copied.watch()
    assert list(own) == [] and next(changes).zookie
