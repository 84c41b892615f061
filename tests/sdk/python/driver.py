"""Makes the calls of the scenarios with the Python package: `driver.py [--asyncio] [--traced]`.

`--traced` turns on OpenTelemetry's instrumentation of gRPC. tests/sdk/drivers.py has the protocol.
"""

import asyncio
import dataclasses
import inspect
import itertools
import json
import os
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from datetime import datetime
from importlib import import_module
from typing import Any

import quorate_client
from quorate_client import AsyncClient, Client, Explanation, QuorateError, Reference, Relationship, Written

CLIENT = AsyncClient if "--asyncio" in sys.argv else Client
CONVERSIONS: dict[str, Any] = {"pair": lambda *parts: parts, "time": datetime.fromisoformat, "bigint": int}
named: dict[str, Any] = {}
addresses: dict[str, list[str]] = {}
system_lookup = socket.getaddrinfo


def look_up(name: Any, *args: Any, **options: Any) -> Any:
    if addresses.get(name) == []:
        raise socket.gaierror(socket.EAI_NONAME, "no such name")
    return [found for it in addresses.get(name, [name]) for found in system_lookup(it, *args, **options)]


def decoded(given: Any) -> Any:
    if isinstance(given, list):
        return [decoded(it) for it in given]
    if isinstance(given, dict) and "$" in given:
        function = CONVERSIONS.get(given["$"]) or getattr(quorate_client, given["$"])
        return function(*decoded(given.get("args", [])), **decoded(given.get("options", {})))
    return {name: decoded(it) for name, it in given.items()} if isinstance(given, dict) else given


def encoded(result: Any) -> Any:
    if isinstance(result, Written):
        return {"zookie": result.zookie, "unawaited_edges": result.unawaited_edges}
    if isinstance(result, Relationship | Reference | datetime):
        return str(result)
    if dataclasses.is_dataclass(result):
        fields = {field.name: encoded(getattr(result, field.name)) for field in dataclasses.fields(result)}
        return fields | {"text": str(result)} if isinstance(result, Explanation) else fields
    return [encoded(it) for it in result] if isinstance(result, list | tuple | frozenset) else result


async def take(iterator: Any, count: int) -> list[Any]:
    if isinstance(iterator, Iterator):
        return list(itertools.islice(iterator, count))
    items: list[Any] = []
    while len(items) < count and (item := await anext(iterator, None)) is not None:
        items.append(item)
    return items


async def perform(command: dict[str, Any]) -> Any:
    name, call = command.get("client", ""), command["call"]
    args, options = decoded(command.get("args", [])), decoded(command.get("options", {}))
    if call == "resolve":
        addresses[args[0]] = args[1]
        return None
    if call == "from_env":
        os.environ.update(args[0])
    if call in ("connect", "from_env"):
        named[name] = (CLIENT if call == "connect" else CLIENT.from_env)(**options)
        return None
    if call == "next":
        return await take(named[name], *args)
    is_async_iterator = isinstance(named[name], AsyncIterator)
    result = getattr(named[name], "aclose" if call == "close" and is_async_iterator else call)(*args, **options)
    result = await result if inspect.isawaitable(result) else result
    if "as" in command:
        named[command["as"]], result = result, None
    return result


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            answer = {"result": encoded(await perform(json.loads(line)))}
        except QuorateError as error:
            fields = {name: getattr(error, name, None) for name in ("code", "reason", "effect", "zookie", "missing_context")}
            answer = {"error": {"type": type(error).__name__, "message": str(error), **fields}}
        print(json.dumps(answer), flush=True)


if "--traced" in sys.argv:
    instrumentation = import_module("opentelemetry.instrumentation.grpc")
    instrumentation.GrpcInstrumentorClient().instrument(raise_exception_on_conflict=True)
    instrumentation.GrpcAioInstrumentorClient().instrument(raise_exception_on_conflict=True)
vars(socket).update(getaddrinfo=look_up)
asyncio.run(main())
