"""Makes calls in a client's *driver*, a process that answers each line of JSON with one line.

A command is {"client": NAME, "call": "check", "args": […], "options": {…}}, with names in snake_case and times in seconds.
Among the arguments, {"$": "touch", "args": […], "options": {…}} is a call of that function of the package, or one of the
conversions `pair`, `time` and `bigint`. `connect` and `from_env` make the client NAME. With "as": NAME, a call's client or
iterator gets that name; an iterator has the calls `next` (up to so many items) and `close`. `resolve` has no client: it sets the
addresses that the driver's resolver gives for a name.

The answer is {"result": …} or {"error": {"type", "message", "code", "reason", "effect", "zookie", "missing_context"}}.
A relationship, a reference and a time are strings, and other results are objects with the package's fields. An explanation also
has its `text`.

The Rust driver has the calls of that client, and gives its errors the packages' types. The drivers for Go and Java have only
what their scenarios need: `connect` (`endpoints`, `key`, `store`, `consistency`, `timeout`, `wait_timeout`), `check`, `grant`,
`revoke`, `lookup_resources`, `watch` (`after`), `resolve` and `close`. Their errors have the type `Unavailable` if the client
has given up after transient errors.
"""

import itertools
import json
import select
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from harness import KEY

# No test demands a speed: a second attempt starts after a fifth of this time, which only a call that hangs takes.
PATIENT = {"timeout": 300, "wait_timeout": 300}
RETURN_A_HANDLE = ("with_store", "with_actor", "create_store", "lookup_resources", "lookup_subjects", "relationships", "watch")
PACKAGES = ("python", "asyncio", "node")
# The Python package under OpenTelemetry's instrumentation, which rewrites the metadata of each call.
TRACED = ("traced", "traced-asyncio")
# By driver. `effect` is the field of an error that says what a failed write has changed. A client with `waiting` retries
# until its timeout while no node is up; the others fail at once. A watch with `floors` asks for the cluster's zookie after a stream has
# timed out; the others open a second watch. With `wait`, each write that can take access away waits; the others need `revoke`.
LACKS = {"rust": {"waiting"}} | {name: {"effect", "floors", "suspend", "wait"} for name in ("go", "java")}


class Failure(Exception):
    """The error that a client raised."""

    def __init__(self, fields: dict[str, Any], driver: Driver) -> None:
        super().__init__(fields)
        self.fields, self.driver = fields, driver


@contextmanager
def raises(error_type: str, **expected: object) -> Iterator[dict[str, Any]]:
    """Expects an error with these fields. Afterwards, the dictionary has all its fields."""
    fields: dict[str, Any] = {}
    try:
        yield fields
    except Failure as failure:
        fields |= failure.fields
        expected = {name: value for name, value in expected.items() if failure.driver.has(name)}
        assert fields == fields | {"type": error_type, **expected}, f"expected {error_type} with {expected}"
    else:
        raise AssertionError(f"no {error_type} was raised")


class Functions:
    """`fn.touch(…)` is a call of the package's function."""

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return lambda *args, **options: {"$": name, "args": args, "options": options}


fn = Functions()


class Driver:
    def __init__(self, name: str, process: subprocess.Popen[bytes]) -> None:
        self.name, self.process, self.numbers = name, process, itertools.count()
        self.clients: list[Handle] = []
        self.is_package = name in PACKAGES + TRACED

    def has(self, feature: str) -> bool:
        return feature not in LACKS.get(self.name, ())

    def send(self, command: dict[str, Any]) -> Any:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps(command).encode() + b"\n")
        self.process.stdin.flush()
        assert select.select([self.process.stdout], [], [], PATIENT["timeout"] + 30)[0], f"no answer to {command}"
        answer = json.loads(self.process.stdout.readline() or "null")
        assert answer, f"the driver has ended at {command}"
        if answer.get("error"):
            raise Failure(answer["error"], self)
        return answer.get("result")

    def connect(self, *ports: int, timeouts: object = PATIENT, **options: object) -> Handle:
        """With `timeouts={}`, the client has its default timeouts."""
        assert isinstance(timeouts, dict)
        client, usual = Handle(self), {"endpoints": [f"localhost:{port}" for port in ports], "key": KEY, **timeouts}
        self.send({"client": client.name, "call": "connect", "args": [], "options": usual | options})
        self.clients.append(client)
        return client

    def from_env(self, variables: dict[str, str], **options: object) -> Handle:
        client = Handle(self)
        self.send({"client": client.name, "call": "from_env", "args": [variables], "options": PATIENT | options})
        self.clients.append(client)
        return client

    def resolve(self, name: str, *addresses: str) -> None:
        self.send({"call": "resolve", "args": [name, addresses]})

    def close_clients(self) -> None:
        """They would keep connecting to servers that are gone."""
        while self.clients:
            self.clients.pop().close()


class Handle:
    """A client or an iterator in a driver, with the package's methods."""

    def __init__(self, driver: Driver) -> None:
        self.driver, self.name = driver, f"handle{next(driver.numbers)}"

    def __getattr__(self, call: str) -> Callable[..., Any]:
        def method(*args: object, **options: object) -> Any:
            command = {"client": self.name, "call": call, "args": args, "options": options}
            if call not in RETURN_A_HANDLE:
                return self.driver.send(command)
            handle = Handle(self.driver)
            self.driver.send(command | {"as": handle.name})
            return handle

        return method

    def all(self) -> Any:
        return self.next(1_000_000)
