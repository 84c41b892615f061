"""A proxy in front of a real node, which records calls, and loses or cuts their responses as a scenario says."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any, NoReturn, Self

import grpc


@dataclass
class Call:
    method: str
    request: bytes
    metadata: dict[str, Any]
    context: Any
    forward: Callable[..., Iterator[bytes]]
    """Sends the call to the relay's node, or on the channel that it is given."""
    arrived_at: float
    authority: str
    headers: list[tuple[str, Any]]
    """Like `metadata`, with each value of a repeated name."""

    def fail(self, code: grpc.StatusCode = grpc.StatusCode.UNAVAILABLE) -> NoReturn:
        self.context.abort(code, "as scripted")
        raise AssertionError("abort returns")


Fault = Callable[[Call], Iterator[bytes]]


def pass_on(call: Call) -> Iterator[bytes]:
    return call.forward()


def channel_to(port: int) -> grpc.Channel:
    return grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)])


def divert_to(port: int) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        with channel_to(port) as node:
            call.context.add_callback(node.close)
            yield from call.forward(node)

    return fault


def lose_request(call: Call) -> Iterator[bytes]:
    call.fail()


def lose_response(meanwhile: Callable[[], object] = lambda: None) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        list(call.forward())
        meanwhile()
        call.fail()

    return fault


def freeze(call: Call) -> Iterator[bytes]:
    has_ended = threading.Event()
    if call.context.add_callback(has_ended.set):
        has_ended.wait()
    call.fail()


def answer_after(seconds: float) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        responses = list(call.forward())
        time.sleep(max(call.arrived_at + seconds - time.monotonic(), 0))
        return iter(responses)

    return fault


def reset_when_idle(call: Call) -> Iterator[bytes]:
    """Like a proxy whose time limit ends a watch before its first checkpoint."""
    call.context.send_initial_metadata([("server", "relay")])
    time.sleep(1.2)
    call.fail(grpc.StatusCode.INTERNAL)


def time_out(call: Call) -> Iterator[bytes]:
    """Like a proxy that cancels each stream after five seconds, on a link that carries less than 1,000 bytes in that time."""
    call.context.send_initial_metadata([("server", "relay")])
    limit = threading.Timer(5, call.context.cancel)
    limit.start()
    for message in call.forward():
        if len(message) >= 1000:
            break
        yield message
    limit.join()


def refusal(code: grpc.StatusCode, reason: str, retry_after_ms: int = 0, **metadata: str) -> Fault:
    """Refuses a call as a node does."""
    details = import_module("google.rpc.error_details_pb2")
    status = import_module("google.rpc.status_pb2").Status(code=code.value[0])
    status.details.add().Pack(details.ErrorInfo(reason=reason, domain="quorate", metadata=metadata))
    if retry_after_ms:
        status.details.add().Pack(details.RetryInfo(retry_delay={"nanos": retry_after_ms * 1_000_000}))

    def fault(call: Call) -> Iterator[bytes]:
        call.context.set_trailing_metadata([("grpc-status-details-bin", status.SerializeToString())])
        call.fail(code)

    return fault


def exhausted(reason: str, limit_of: str, retry_after_ms: int = 0) -> Fault:
    return refusal(grpc.StatusCode.RESOURCE_EXHAUSTED, reason, retry_after_ms, limit_of=limit_of)


def cut_after(count: int, code: grpc.StatusCode = grpc.StatusCode.UNAVAILABLE) -> Fault:
    def fault(call: Call) -> Iterator[bytes]:
        yield from itertools.islice(call.forward(), count)
        call.fail(code)

    return fault


class Relay(grpc.GenericRpcHandler):
    def __init__(self, node_port: int, address: str = "127.0.0.1:0", certificate: Path | None = None) -> None:
        self.calls: list[Call] = []
        self.faults: dict[str, Iterator[Fault]] = {}
        self.node: Any = channel_to(node_port)
        self.server = grpc.server(ThreadPoolExecutor(16), [self])
        if certificate:
            identity = Path(f"{certificate}.key").read_bytes(), certificate.read_bytes()
            self.port = self.server.add_secure_port(address, grpc.ssl_server_credentials([identity]))
        else:
            self.port = self.server.add_insecure_port(address)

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

    def script_like(self, other: Relay) -> None:
        """Both relays follow one script, in the order in which calls arrive."""
        self.calls.clear()
        self.faults = other.faults

    def sent(self, method: str, name: str) -> list[str | None]:
        """The metadata `name` of each call of `method`."""
        return [call.metadata.get(name) for call in self.calls if call.method == method]

    def counts(self, method: str, name: str) -> list[int]:
        """How many values of the metadata `name` each call of `method` had."""
        return [sum(it == name for it, _ in call.headers) for call in self.calls if call.method == method]

    def service(self, details: Any) -> Any:
        def handle(request: bytes, context: Any) -> Iterator[bytes]:
            headers = [(name, text) for name, text in context.invocation_metadata() if name != "user-agent"]

            def forward(node: Any = self.node) -> Iterator[bytes]:
                responses: Any = node.unary_stream(details.method)(request, metadata=tuple(headers))
                try:
                    yield from responses
                except grpc.RpcError:
                    context.set_trailing_metadata(responses.trailing_metadata())
                    context.abort(responses.code(), responses.details())

            method, authority = details.method.rpartition("/")[2], context._rpc_event.call_details.host.decode()
            call = Call(method, request, dict(headers), context, forward, time.monotonic(), authority, headers)
            self.calls.append(call)
            yield from next(self.faults.get(call.method, iter([pass_on])))(call)

        # On the wire, one response is a stream of one.
        return grpc.unary_stream_rpc_method_handler(handle)
