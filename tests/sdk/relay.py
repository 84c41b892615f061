"""A proxy in front of a real node, which records calls, and loses or cuts their responses as a scenario says."""

import itertools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from importlib import import_module
from typing import Any, NoReturn, Self

import grpc


@dataclass
class Call:
    method: str
    request: bytes
    metadata: dict[str, Any]
    context: Any
    forward: Callable[[], Iterator[bytes]]
    arrived_at: float
    seconds_left: float

    def fail(self, code: grpc.StatusCode = grpc.StatusCode.UNAVAILABLE) -> NoReturn:
        self.context.abort(code, "as scripted")
        raise AssertionError("abort returns")


Fault = Callable[[Call], Iterator[bytes]]


def pass_on(call: Call) -> Iterator[bytes]:
    return call.forward()


def lose_request(call: Call) -> Iterator[bytes]:
    call.fail()


def lose_response(meanwhile: Callable[[], object] = lambda: None) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        list(call.forward())
        meanwhile()
        call.fail()

    return fault


def exhausted(reason: str, limit_of: str, retry_after_ms: int = 0) -> Fault:
    """Refuses a call as a node does that has reached a limit."""
    details, status = import_module("google.rpc.error_details_pb2"), import_module("google.rpc.status_pb2").Status(code=8)
    status.details.add().Pack(details.ErrorInfo(reason=reason, domain="quorate", metadata={"limit_of": limit_of}))
    if retry_after_ms:
        status.details.add().Pack(details.RetryInfo(retry_delay={"nanos": retry_after_ms * 1_000_000}))

    def fault(call: Call) -> Iterator[bytes]:
        call.context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
        call.fail(grpc.StatusCode.RESOURCE_EXHAUSTED)

    return fault


def cut_after(count: int) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        yield from itertools.islice(call.forward(), count)
        call.fail()

    return fault


class Relay(grpc.GenericRpcHandler):
    def __init__(self, node_port: int) -> None:
        self.calls: list[Call] = []
        self.faults: dict[str, Iterator[Fault]] = {}
        self.node: Any = grpc.insecure_channel(f"127.0.0.1:{node_port}", [("grpc.enable_http_proxy", 0)])
        self.server = grpc.server(ThreadPoolExecutor(16), [self])
        self.port = self.server.add_insecure_port("127.0.0.1:0")

    def __enter__(self) -> Self:
        self.server.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.server.stop(None).wait()
        self.node.close()

    def script(self, method: str, *faults: Fault, then: Fault = pass_on) -> None:
        """What happens to the next calls of `method`. Forgets the recorded calls."""
        self.calls.clear()
        self.faults = {method: itertools.chain(faults, itertools.repeat(then))}

    def sent(self, method: str, name: str) -> list[str | None]:
        """The metadata `name` of each call of `method`."""
        return [call.metadata.get(name) for call in self.calls if call.method == method]

    def service(self, details: Any) -> Any:
        def handle(request: bytes, context: Any) -> Iterator[bytes]:
            metadata = {name: text for name, text in context.invocation_metadata() if name != "user-agent"}

            def forward() -> Iterator[bytes]:
                responses: Any = self.node.unary_stream(details.method)(request, metadata=tuple(metadata.items()))
                try:
                    yield from responses
                except grpc.RpcError:
                    context.set_trailing_metadata(responses.trailing_metadata())
                    context.abort(responses.code(), responses.details())

            method = details.method.rpartition("/")[2]
            call = Call(method, request, metadata, context, forward, time.monotonic(), context.time_remaining())
            self.calls.append(call)
            yield from next(self.faults.get(call.method, iter([pass_on])))(call)

        # On the wire, one response is a stream of one.
        return grpc.unary_stream_rpc_method_handler(handle)
