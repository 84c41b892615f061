"""What only the Python package must get right: truth values, event loops, forks, and other packages in the process."""

import asyncio
import inspect
import logging
import os
import pickle
import socket
import sqlite3
import subprocess
import sys
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from importlib import import_module
from ipaddress import ip_address
from pathlib import Path
from typing import Any
from unittest import mock

import grpc
import pytest
from quorate_client import (
    AlreadyExists,
    AsyncClient,
    Client,
    Denied,
    InvalidRequest,
    QuorateError,
    _threads,
    delete,
    everyone,
    matching,
    members,
    touch,
    value,
)

ANN = ("note:1", "view", "user:ann")


def test_no_result_and_no_forgotten_await_is_true(client: Client, async_quorate: AsyncClient) -> None:
    pending = async_quorate.check(*ANN)
    results: list[object] = [client.decide(*ANN), client.check_many([ANN]), client.lookup_resources("note", "view", "user:ann")]
    results += [client.filter("note", "view", "user:ann", dialect="sqlite"), client.delete_object("note:1")]
    for result in *results, pending, async_quorate.lookup_subjects("note:1", "view", "user"):
        with pytest.raises(TypeError, match="neither true nor false"):
            bool(result)
    pending.close()
    with pytest.warns(RuntimeWarning, match="AsyncClient.authorize"):
        async_quorate.authorize(*ANN)  # type: ignore[unused-coroutine]


def test_one_async_client_serves_tasks_and_several_loops(client: Client, async_quorate: AsyncClient) -> None:
    async def check_in_tasks() -> list[bool]:
        task = asyncio.create_task(pending := async_quorate.check(*ANN))
        assert "pending" in repr(task) and inspect.getcoroutinestate(pending) == inspect.CORO_CREATED
        return [*await asyncio.gather(async_quorate.check("note:2", "view", "user:ann"), task)]

    asyncio.run(async_quorate.grant("note:1", "viewer", "user:ann"))
    for _ in range(5):
        assert asyncio.run(check_in_tasks()) == [False, True]
    assert len(async_quorate._channels._by_loop) == 1, "the channels of closed loops are kept"


def test_background_tasks_and_mocks_await_an_async_clients_methods(client: Client, async_quorate: AsyncClient) -> None:
    client.grant("note:1", "viewer", "user:ann")
    tasks = import_module("fastapi").BackgroundTasks()
    tasks.add_task(async_quorate.revoke, "note:1", "viewer", "user:ann")
    asyncio.run(tasks())
    assert not client.check(*ANN)
    for double in mock.create_autospec(AsyncClient, instance=True), mock.AsyncMock(spec=AsyncClient):
        asyncio.run(double.check(*ANN))
        asyncio.run(double.create_store("notes", ""))
        double.check.assert_awaited_once()


def test_closing_a_client_fails_no_other_call(client: Client, async_quorate: AsyncClient) -> None:
    def request(number: int) -> bool:
        with client.with_actor("ann") if number % 10 else client as own:
            return own.check(*ANN)

    async def async_request(number: int) -> bool:
        async with async_quorate.with_actor("ann") if number % 10 else async_quorate as own:
            return await own.check(*ANN)

    async def all_requests() -> list[bool]:
        return await asyncio.gather(*map(async_request, range(30)))

    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(request, range(30))) == asyncio.run(all_requests()) == [False] * 30


def test_closing_a_client_ends_a_watch_that_is_being_read(client: Client, async_quorate: AsyncClient) -> None:
    async def read(changes: Any) -> object:
        return [it async for it in changes]

    async def close_meanwhile() -> None:
        changes, async_changes = client.watch(existing=True), async_quorate.watch(existing=True)
        assert next(changes).updates == (await anext(async_changes)).updates
        reading = asyncio.gather(asyncio.to_thread(list, changes), read(async_changes))
        await async_quorate.check(*ANN)
        client.close()
        await async_quorate.close()
        await asyncio.wait_for(reading, 120)

    asyncio.run(close_meanwhile())


def test_failed_nodes_and_retries_are_logged(client: Client, quorate_endpoint: str, caplog: pytest.LogCaptureFixture) -> None:
    with socket.socket() as unused, caplog.at_level(logging.INFO, "quorate_client"):
        unused.bind(("127.0.0.1", 0))
        dead = f"127.0.0.1:{unused.getsockname()[1]}"
        with Client.from_env(endpoints=[dead, quorate_endpoint], timeout=300) as other:
            assert [other.check(*ANN), other.check(*ANN)] == [False, False]
    assert [(it.levelname, dead in it.message) for it in caplog.records[:2]] == [("WARNING", True), ("INFO", True)]
    assert os.environ["QUORATE_KEY"] not in caplog.text


def test_create_store_can_be_repeated_with_the_key_of_its_error(client: Client) -> None:
    name, schema = f"store-{os.environ['QUORATE_KEY']}", "definition user {}"
    with pytest.raises(InvalidRequest) as refused:
        client.create_store(name, "definition {")
    client.create_store(name, schema, idempotency_key=refused.value.idempotency_key).write_schema("definition newer {}")
    store = client.create_store(name, schema, idempotency_key=refused.value.idempotency_key)
    for another in "job-7", "ffffffffffff-7":
        with pytest.raises(AlreadyExists):
            client.create_store(name, schema, idempotency_key=another)
    assert "newer" in store.call("ReadSchema")["schemaText"]


def test_a_cancelled_call_is_not_retried() -> None:
    async def cancel(port: int) -> None:
        async with AsyncClient(f"127.0.0.1:{port}", timeout=3600) as silent:
            await asyncio.wait_for(silent.check(*ANN), 0.1)

    with socket.create_server(("127.0.0.1", 0)) as listener, pytest.raises(TimeoutError):
        asyncio.run(cancel(listener.getsockname()[1]))


def test_a_check_after_a_quick_one_needs_no_other_thread(client: Client) -> None:
    def is_direct() -> bool:
        with mock.patch.object(_threads, "spawn", wraps=_threads.spawn) as spawn:
            return not client.check(*ANN) and not spawn.called

    assert any(is_direct() for _ in range(200))


@pytest.mark.parametrize("cancels, closes", [(True, False), (True, True), (False, True)])
def test_only_the_application_cancels_a_task(client: Client, async_quorate: AsyncClient, cancels: bool, closes: bool) -> None:
    async def interrupt() -> None:
        assert [await async_quorate.check(*ANN) for _ in range(3)] == [False] * 3
        task = asyncio.create_task(async_quorate.check(*ANN))
        await asyncio.sleep(0)
        if cancels:
            task.cancel()
        if closes:
            await async_quorate.close()
        await asyncio.wait([task])
        assert task.cancelled() if cancels else task.result() is False

    asyncio.run(interrupt())


def test_a_closed_client_of_a_store_can_be_pickled(client: Client) -> None:
    with client.with_store("default") as store:
        store.grant("note:1", "viewer", "user:ann")
    with pickle.loads(pickle.dumps(store)) as copied:
        assert copied.check(*ANN)


def test_a_zookie_is_a_string_for_databases_and_errors_can_be_pickled(client: Client) -> None:
    zookie = client.grant("note:1", "viewer", "user:ann")
    with closing(sqlite3.connect(":memory:")) as database:
        assert client.check(*ANN, at_least=database.execute("SELECT ?", [zookie]).fetchone()[0])
    with pytest.raises(Denied) as denied:
        client.authorize("note:2", "view", "user:ann")
    assert pickle.loads(pickle.dumps(zookie)) == zookie and str(pickle.loads(pickle.dumps(denied.value))) == str(denied.value)


def test_the_node_accepts_the_spelling_of_each_value(client: Client) -> None:
    in_tokyo = datetime(2030, 1, 1, 9, 0, 10, tzinfo=timezone(timedelta(hours=9)))
    values: dict[str, list[Any]] = {
        "count": [value(2**64 - 1, "uint")],
        "weight": [0.1, -0.0, 100.0, 1e22, 1.5e-9, value(3, "double")],
        "ends": [in_tokyo, in_tokyo.replace(second=0), in_tokyo.replace(microsecond=120)],
        "lasts": [timedelta(0), timedelta(hours=1), timedelta(milliseconds=-1500)],
        "address": [ip_address("10.0.0.1"), ip_address("2001:db8::1")],
    }
    for name, each in values.items():
        for one in each:
            client.set_attribute("note:1", name, one)
    for refused in float("nan"), in_tokyo.replace(tzinfo=None), None:
        with pytest.raises(InvalidRequest):
            client.set_attribute("note:1", "ends", refused)  # type: ignore[arg-type]


@pytest.mark.parametrize("escape_ids", [False, True])
def test_what_was_read_can_be_deleted(client: Client, escape_ids: bool) -> None:
    client.write([touch("note:a=40b", "viewer", "user:YWI="), touch("note:=41", "weight", value(1.5))])
    with Client.from_env(escape_ids=escape_ids) as other:
        other.write([delete(it.resource, it.relation, it.subject) for it in other.relationships(matching(resource_type="note"))])
    assert list(client.relationships(matching(resource_type="note"))) == []


def test_values_from_files_and_databases_are_accepted(client: Client) -> None:
    with Client.from_env(key=os.environ["QUORATE_KEY"] + "\n", actor="Zoë") as other:
        other.write_schema("""
            caveat fits(price double, count int, digest bytes) { price == 19.99 && count == 3 && digest == b"ab" }
            definition user {}
            definition note { relation view: user with fits }""")
        written = other.grant(*ANN, caveat="fits")
        results: list[Any] = [written, other.decide(*ANN), other.delete_object("note:2")]
        assert other.check(*ANN, context={"price": Decimal("19.99"), "count": Decimal(3), "digest": b"ab"}, at_least=results)


def test_the_refusal_of_an_address_has_only_the_remedy_of_the_node(client: Client) -> None:
    """In a store with an OpenFGA model, `escape_ids` would give a suspended user another spelling."""
    for call in client.grant, client.check:
        with pytest.raises(InvalidRequest, match="ann=40example=2Ecom") as refusal:
            call("note:1", "viewer", "user:ann@example.com")
        assert "escape_ids" not in str(refusal.value)


def test_a_list_that_has_raised_does_not_look_finished(client: Client, async_quorate: AsyncClient) -> None:
    async def read(items: Any) -> object:
        return [it async for it in items]

    found = client.lookup_resources("note", "veiw", "user:ann")
    async_found = async_quorate.lookup_resources("note", "veiw", "user:ann")
    for _ in range(2):
        with pytest.raises(QuorateError, match="veiw"):
            list(found)
        with pytest.raises(QuorateError, match="veiw"):
            asyncio.run(read(async_found))


def test_a_watch_whose_read_was_cancelled_does_not_look_finished(client: Client, async_quorate: AsyncClient) -> None:
    async def read_after_cancelling() -> None:
        changes = async_quorate.watch(after=client.grant("note:1", "viewer", "user:ann"))
        reading = asyncio.ensure_future(anext(changes))
        await asyncio.sleep(0)
        reading.cancel()
        await asyncio.wait([reading])
        await anext(changes)

    with pytest.raises(QuorateError, match="cancelled"):
        asyncio.run(read_after_cancelling())


def test_contextual_relationships_are_a_list_of_touches(client: Client) -> None:
    grant, check = ("note:1", "viewer", "user:zoe"), ("note:1", "view", "user:zoe")
    mistakes: list[Any] = [
        None,
        "",
        touch(*grant),
        iter([touch(*grant)]),
        [grant],
        [delete(*grant)],
        [touch(*grant[:2], "user:*")],
    ]
    for mistake in mistakes:
        with pytest.raises(InvalidRequest):
            client.check(*check, relationships=mistake)
    with pytest.raises(InvalidRequest, match=r"pass \[\]"):
        client.check(*check, relationships=None)  # type: ignore[arg-type]
    assert client.decide(*check, relationships=(touch(*grant),)).allowed
    with pytest.raises(TypeError, match="relationships"):
        client.authorize_change(*check, relationships=[touch(*grant)])  # type: ignore[call-arg]
    with pytest.raises(TypeError, match="allowed"):
        bool(client.explain(*check))


def test_only_a_subject_can_be_many(client: Client) -> None:
    for many in everyone("note"), members("org:acme", "member"):
        with pytest.raises(InvalidRequest):
            client.delete_relationships(matching(many))


def test_a_bulk_import_goes_through_the_generic_call(client: Client, async_quorate: AsyncClient) -> None:
    def batch(note: str) -> list[dict[str, Any]]:
        subject = {"object": {"objectType": "user", "objectId": "ann"}}
        return [
            {"relationships": [{"resource": {"objectType": "note", "objectId": note}, "relation": "owner", "subject": subject}]}
        ]

    assert client.call("ImportBulkRelationships", batch("1") + batch("2")) == {"numLoaded": "2"}
    assert asyncio.run(async_quorate.call("ImportBulkRelationships", batch("3"))) == {"numLoaded": "1"}


@pytest.mark.parametrize("modules", ["authzed.api.v1, quorate_client", "quorate_client, authzed.api.v1"])
def test_the_package_works_beside_authzed(client: Client, modules: str) -> None:
    program = f"import {modules}; authzed.api.v1.Consistency()\n"
    program += "quorate_client.Client.from_env().grant('note:1', 'owner', 'user:ann')"
    subprocess.run([sys.executable, "-c", program], check=True)
    assert client.check(*ANN)


def test_the_hedges_of_many_revocations_share_one_new_connection() -> None:
    count, peers, have_arrived = 20, list[str](), asyncio.Event()

    async def hold(_request: bytes, context: Any) -> None:
        peers.append(context.peer())
        if len(peers) == 2 * count:
            have_arrived.set()
        await asyncio.Event().wait()

    async def revoke_all() -> None:
        handlers: Any = {"WriteRelationships": grpc.unary_unary_rpc_method_handler(hold)}
        server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("authzed.api.v1.PermissionsService", handlers)])
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with AsyncClient(f"127.0.0.1:{port}", wait_timeout=20) as quorate:

            async def revoke(number: int) -> None:
                await quorate.revoke(f"note:{number}", "viewer", "user:ann")

            revocations = [asyncio.create_task(revoke(number)) for number in range(count)]
            await asyncio.wait_for(have_arrived.wait(), 60)
            for revocation in revocations:
                revocation.cancel()
            await asyncio.wait(revocations)
        await server.stop(None)

    asyncio.run(revoke_all())
    assert len(set(peers[: 2 * count])) == 2


PRELOADED = """
import os
from quorate_client import Client

quorate = Client.from_env(timeout=60)
quorate.grant("note:1", "viewer", "user:ann")

def application(request, start):
    is_allowed = quorate.check("note:1", "view", ("user", request["QUERY_STRING"]))
    start("200 OK", [])
    return [f"{is_allowed} {os.getpid()}".encode()]
"""


def test_a_client_that_was_used_before_gunicorn_forked_answers_rightly(client: Client, tmp_path: Path) -> None:
    (tmp_path / "preloaded.py").write_text(PRELOADED)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url, options = f"http://127.0.0.1:{listener.getsockname()[1]}/?", ["--preload", "--workers=2", "--max-requests=15"]
        command = [sys.executable, "-m", "gunicorn", *options, "--timeout=0", f"--bind=fd://{listener.fileno()}", "preloaded"]
        environment = os.environ | {"HOME": str(tmp_path), "XDG_RUNTIME_DIR": str(tmp_path)}
        with subprocess.Popen(command, cwd=tmp_path, env=environment, pass_fds=[listener.fileno()]) as gunicorn:
            try:
                with ThreadPoolExecutor(4) as threads:
                    answers = list(
                        threads.map(lambda user: opener.open(url + user, timeout=90).read().split(), ["ann", "bob"] * 20)
                    )
            finally:
                gunicorn.terminate()
    assert [answer for answer, _ in answers] == [b"True", b"False"] * 20 and len({pid for _, pid in answers}) >= 3


def test_a_star_import_replaces_no_name_that_a_program_of_an_earlier_release_may_have() -> None:
    program = "Explanation = Proof = Step = Verdict = None; from quorate_client import *; Client.from_env; "
    program += "assert Explanation is Proof is Step is Verdict is None"
    subprocess.run([sys.executable, "-c", program], check=True)
