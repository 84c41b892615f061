"""Whole programs, which must answer and then end: with forks, gevent, open watches and a frozen node."""

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress

import pytest
from quorate_client import Client

START = """
import asyncio, os, sys
from quorate_client import AsyncClient, Client
ANN = "note:1", "view", "user:ann"
quorate, client = Client.from_env(timeout=60), AsyncClient.from_env(timeout=60)
"""
Run = Callable[[str], list[str]]


@pytest.fixture
def run(client: Client) -> Iterator[Run]:
    """Gives the words that a program has printed. The variable FROZEN has an address that never answers."""
    client.grant("note:1", "viewer", "user:ann")

    def words_of(program: str) -> list[str]:
        command, variables = [sys.executable, "-c", program], os.environ | {"FROZEN": f"127.0.0.1:{frozen.getsockname()[1]}"}
        with subprocess.Popen(command, env=variables, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
            try:
                return [*process.communicate(timeout=120)[0].split(), f"exit={process.returncode}"]
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    with socket.create_server(("127.0.0.1", 0)) as frozen:
        yield words_of


CRASH = """
import atexit, threading
changes = quorate.watch(existing=True)
print(len(next(changes).updates))
threading.Thread(target=list, args=[quorate.watch()], daemon=True).start()
threading.Thread(target=Client(os.environ["FROZEN"], timeout=3600).check, args=ANN, daemon=True).start()
atexit.register(lambda: print(bool(quorate.revoke("note:1", "viewer", "user:ann"))))
async def main():
    global held
    held = client.watch(existing=True)
    await anext(held)
    raise RuntimeError
asyncio.run(main())
"""


def test_open_watches_and_a_frozen_node_do_not_keep_a_crashed_process(run: Run) -> None:
    assert run(START + CRASH) == ["1", "True", "exit=1"]


FORK = """
async def work():
    await client.grant("note:2", "viewer", "user:bob")
    found = [it async for it in client.lookup_resources("note", "view", "user:ann")]
    print(await client.check(*ANN), *found, len((await anext(client.watch(existing=True))).updates), flush=True)
    await client.check("note:1", "veiw", "user:ann")
def attempt(run):
    try: run(work())
    except Exception as error: return error
kept = attempt(RUN)
if os.fork() == 0:
    sys.exit(attempt(asyncio.run).code != "FAILED_PRECONDITION")
print(os.wait()[1], asyncio.run(client.check(*ANN)))
"""


@pytest.mark.parametrize("runner", ["asyncio.run", "asyncio.new_event_loop().run_until_complete"])
def test_an_async_client_answers_after_a_fork(run: Run, runner: str) -> None:
    assert run(START + FORK.replace("RUN", runner)) == ["True", "1", "2"] * 2 + ["0", "True", "exit=0"]


GEVENT = """
import gevent
changes = quorate.watch()
next(changes)
watching = gevent.spawn(lambda: next(len(it.updates) for it in changes if it.updates))
lookups = [gevent.spawn(list, quorate.lookup_resources("note", "view", "user:ann")) for _ in range(20)]
print(all(it.get() == ["1"] for it in lookups), quorate.check(*ANN))
quorate.revoke("note:1", "viewer", "user:ann")
print(watching.get())
watching = gevent.spawn(list, changes)
gevent.sleep(0)
quorate.close()
watching.get()
"""


@pytest.mark.parametrize("setup", ["", "import grpc.experimental.gevent as support; support.init_gevent()"])
def test_lookups_and_watches_work_under_gevent(run: Run, setup: str) -> None:
    assert run("from gevent import monkey; monkey.patch_all()\n" + setup + START + GEVENT) == ["True", "True", "1", "exit=0"]
