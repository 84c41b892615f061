"""Compares the client's CPU time for a check with that of SpiceDB's bare stub, at the server QUORATE_ENDPOINT."""

import asyncio
import os
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from importlib import import_module
from typing import Any

import grpc
from quorate_client import AsyncClient, Client

MAX_RATIO, ROUNDS, CHECKS = 1.3, 21, 200
ENDPOINT, KEY = os.environ["QUORATE_ENDPOINT"], uuid.uuid4().hex
v1: Any = import_module("authzed.api.v1")


def bare(library: Any) -> Callable[[], Any]:
    stub = v1.PermissionsServiceStub(library.insecure_channel(ENDPOINT, [("grpc.enable_http_proxy", 0)]))
    metadata = (("authorization", f"Bearer {KEY}"),)

    def check() -> Any:
        request = v1.CheckPermissionRequest(
            consistency=v1.Consistency(fully_consistent=True),
            resource=v1.ObjectReference(object_type="note", object_id="7"),
            permission="viewer",
            subject=v1.SubjectReference(object=v1.ObjectReference(object_type="user", object_id="ann")),
        )
        return stub.CheckPermission(request, metadata=metadata, timeout=10)

    return check


async def ratio(name: str, stub: Callable[[], Any], client: Client | AsyncClient) -> float:
    """The median of alternating rounds, so that the machine's load hits both alike."""

    async def cpu_seconds(check: Callable[[], Any]) -> float:
        start = time.process_time()
        for _ in range(CHECKS):
            if isinstance(client, AsyncClient):
                await check()
            else:
                check()
        return (time.process_time() - start) / CHECKS

    rounds = [
        (await cpu_seconds(stub), await cpu_seconds(lambda: client.check("note:7", "viewer", "user:ann"))) for _ in range(ROUNDS)
    ]
    median = statistics.median(ours / theirs for theirs, ours in rounds)
    print(
        f"sdk: {name}: a check costs {median:.2f} times the bare stub's {statistics.median(it for it, _ in rounds) * 1e6:.0f} µs"
    )
    return median


async def main() -> bool:
    client = Client(ENDPOINT, key=KEY)
    client.write_schema("definition user {}\ndefinition note { relation viewer: user }")
    client.grant("note:7", "viewer", "user:ann")
    ratios = [await ratio("python", bare(grpc), client), await ratio("asyncio", bare(grpc.aio), AsyncClient(ENDPOINT, key=KEY))]
    return max(ratios) <= MAX_RATIO


sys.exit(0 if asyncio.run(main()) else f"that is more than {MAX_RATIO}")
