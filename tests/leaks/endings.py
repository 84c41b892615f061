"""The ways in which a call ends, over gRPC and HTTP/1.1. Most have two variants, each for half of the calls."""

import re
import signal
import socket
import struct
import time
from contextlib import suppress
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

from grpc_client import PATIENCE, GrpcClient
from harness import KEY
from routes import Route
from servers import NODE, Servers


class Ending(Enum):
    COMPLETED = auto()
    REFUSED = auto()
    CANCELLED_BEFORE_THE_ANSWER = auto()
    CANCELLED_IN_THE_ANSWER = auto()
    DEADLINE = auto()
    CONNECTION_RESET = auto()
    NEVER_READ = auto()
    CANCELLED_IN_THE_QUEUE = auto()

    @property
    def stalls(self) -> bool:
        return self in (Ending.CANCELLED_IN_THE_ANSWER, Ending.DEADLINE, Ending.CONNECTION_RESET, Ending.NEVER_READ)


QUEUED_METHODS = r"/(Check|CheckPermission|Lookup.*|ListObjects|ListUsers|Write|WriteRelationships)$"
WRONG_KEY = {"authorization": "Bearer wrong"}
TIMEOUTS = [{"grpc-timeout": "1u"}, {"grpc-timeout": "30m"}]


@dataclass
class Calls:
    # For the caller to close.
    sockets: list[socket.socket]
    has_answer: bool = False


def end_calls(servers: Servers, route: Route, ending: Ending, pairs: int) -> Calls:
    """Raises TimeoutError if a call hangs."""
    if ending is Ending.CANCELLED_IN_THE_QUEUE and not (route.port == servers.node and re.search(QUEUED_METHODS, route.target)):
        return Calls([])
    return end_grpc(servers, route, ending, pairs) if route.is_grpc else end_http(route, ending, pairs)


def reset(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def end_grpc(servers: Servers, route: Route, ending: Ending, pairs: int) -> Calls:
    client = GrpcClient(route.port, ending.stalls)
    call = partial(client.call, route.target, message=route.body, times=pairs, headers=route.headers)
    match ending:
        case Ending.COMPLETED:
            call()
            call(headers=route.headers | {"grpc-accept-encoding": "gzip"})
            if route.is_endless:
                client.await_data()
                client.cancel_all()
            else:
                client.await_ends()
        case Ending.REFUSED:
            call(headers=route.headers | WRONG_KEY)
            call(message=b"\xff\xff\xff")
            # A watch of the health needs no key.
            (client.await_responses if route.is_endless else client.await_ends)()
        case Ending.CANCELLED_BEFORE_THE_ANSWER:
            call(cancels=True)
            call(is_whole=False)
            client.cancel_all()
        case Ending.DEADLINE:
            for timeout in TIMEOUTS:
                call(headers=route.headers | timeout)
            client.await_data()
        case Ending.CANCELLED_IN_THE_ANSWER | Ending.CONNECTION_RESET | Ending.NEVER_READ:
            call(times=2 * pairs)
            client.await_data()
            if ending is Ending.CANCELLED_IN_THE_ANSWER:
                client.cancel_all()
            elif ending is Ending.CONNECTION_RESET:
                reset(client.socket)
        case Ending.CANCELLED_IN_THE_QUEUE:
            # After a pause, a node takes itself for overloaded.
            servers.processes[NODE].send_signal(signal.SIGSTOP)
            call(headers=route.headers | {"grpc-timeout": "2m"})
            call(times=40)
            time.sleep(0.04)
            servers.processes[NODE].send_signal(signal.SIGCONT)
            sent = len(client.without_response)
            client.wait_for("a queued call has a response", lambda: len(client.without_response) < sent)
            client.cancel_all()
    return Calls([client.socket], any(client.answers.values()))


def connect(port: int, stalls: bool) -> socket.socket:
    connection = socket.socket()
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if stalls:
        # Small segments and buffers let an answer of 200 kB stall, as a large one would on a real network.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 536)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
    connection.settimeout(PATIENCE)
    connection.connect(("127.0.0.1", port))
    return connection


def http_requests(route: Route, ending: Ending) -> list[bytes]:
    """Both variants."""

    def request(headers: dict[str, str], body: bytes = route.body) -> bytes:
        fields = {"host": "app", "authorization": f"Bearer {KEY}", "content-type": "application/json"}
        fields |= {"content-length": str(len(body))} | route.headers | headers
        lines = [f"{route.target} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items())]
        return "\r\n".join(lines).encode() + b"\r\n\r\n" + body

    close = {"connection": "close"}
    match ending:
        case Ending.COMPLETED:
            return [request(close)] * 2
        case Ending.REFUSED:
            return [request(close | WRONG_KEY), request(close, b"{]")]
        case Ending.CANCELLED_BEFORE_THE_ANSWER:
            return [request({}), request({})[:-1]]
        case Ending.DEADLINE:
            return [request(timeout) for timeout in TIMEOUTS]
        case _:
            return [request({})] * 2


def end_http(route: Route, ending: Ending, pairs: int) -> Calls:
    calls = Calls([])
    for request in http_requests(route, ending) * pairs:
        connection = connect(route.port, ending.stalls)
        connection.sendall(request)
        if ending is Ending.CANCELLED_BEFORE_THE_ANSWER:
            connection.close()
        else:
            calls.sockets.append(connection)
    for connection in calls.sockets:
        with suppress(ConnectionError):
            calls.has_answer |= connection.recv(12, socket.MSG_WAITALL).startswith(b"HTTP/1.1 2")
            while not ending.stalls and not route.is_endless and connection.recv(1 << 20):
                pass
        if ending is Ending.CONNECTION_RESET:
            reset(connection)
        elif ending is Ending.CANCELLED_IN_THE_ANSWER:
            connection.close()
    return calls
