"""The addresses of nodes and edges: which one gets the next attempt."""

import ipaddress
import logging
import math
import os
import socket
import time
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from . import _threads
from ._errors import InvalidRequest, Unavailable, unavailable

type File = str | os.PathLike[str]
type Pems = tuple[bytes | None, ...]

LOG = logging.getLogger("quorate_client")
LOG.addHandler(logging.NullHandler())

_AVOID_SECONDS = 10
_QUICK_SECONDS = 0.1
# An attempt is late after twice the endpoint's usual time, and at most after a second.
_LATE_FACTOR, _MAX_LATE_SECONDS = 2, 1
# The usual time is that of the slowest recent answer: each quicker answer shrinks it by this factor.
_USUAL_DECAY = 0.75
# The time between two lookups of a name: after a failure, and otherwise.
_MIN_LOOKUP_SECONDS, _MAX_LOOKUP_SECONDS = 1, 30
_FIRST_LOOKUP_SECONDS = 0.5


@dataclass(frozen=True)
class TlsFiles:
    ca: File | None
    certificate_key: File | None
    certificate: File | None

    def read(self) -> Pems:
        if bool(self.certificate) != bool(self.certificate_key):
            raise InvalidRequest("a client certificate needs both `certificate` and `certificate_key`")
        try:
            return tuple(Path(file).read_bytes() if file else None for file in (self.ca, self.certificate_key, self.certificate))
        except OSError as error:
            raise InvalidRequest(f"TLS cannot be used: {error}") from error


class Endpoint:
    """One IP address of a host, which counts as one node or edge."""

    def __init__(self, host: Host, ip: str) -> None:
        self.host, self.ip, self.is_ipv6 = host, ip, ":" in ip
        self.address = f"[{ip}]:{host.port}" if self.is_ipv6 else f"{ip}:{host.port}"
        self.failed_at = -math.inf
        # The process whose last call here got a quick answer. A fork may break gRPC.
        self.quick_pid: int | None = None
        # Raising it gives further calls a new connection.
        self.connection_number = 0
        self._late_after: dict[str, float] = {}

    def __str__(self) -> str:
        where = "" if self.ip == self.host.name else f" at {self.ip}"
        return f"{self.host.authority} ({'with' if self.host.pems else 'without'} TLS){where}"

    def is_avoided(self) -> bool:
        return time.monotonic() - self.failed_at <= _AVOID_SECONDS

    def is_standby(self) -> bool:
        """A name's IPv4 and IPv6 addresses are usually the same nodes, and often only one family works, as with `localhost`."""
        return self.is_ipv6 != self.host.prefers_ipv6

    def late_after(self, method: str) -> float:
        """The seconds within which an answer is usual here. For a new method, those of the quickest; 0 before any answer."""
        return self._late_after.get(method) or min(self._late_after.copy().values(), default=0)

    def record_answer_time(self, method: str, seconds: float) -> None:
        """Of a response, or of a final refusal."""
        earlier = self._late_after.get(method, 0) * _USUAL_DECAY
        self._late_after[method] = min(max(_LATE_FACTOR * seconds, earlier), _MAX_LATE_SECONDS)

    def record_success(self, seconds: float) -> None:
        self.failed_at, self.host.prefers_ipv6 = -math.inf, self.is_ipv6
        self.quick_pid = os.getpid() if seconds < _QUICK_SECONDS else None

    def record_failure(self, cause: str) -> None:
        if not self.is_avoided():
            LOG.warning("avoiding %s for %d s: %s", self, _AVOID_SECONDS, cause.removeprefix(f"{self}: "))
        self.failed_at, self.quick_pid = time.monotonic(), None
        self.host.expire()
        self.host.reload_certificates()


class Host:
    """A HOST:PORT of the client's settings, with an endpoint for each of its addresses."""

    def __init__(self, name: str, files: TlsFiles, has_key: bool) -> None:
        scheme, _, self.authority = name.removesuffix("/").rpartition("://")
        host = _host(self.authority)
        if not host or scheme not in ("", "http", "https"):
            raise InvalidRequest(f"{name!r} is not an endpoint: write HOST:PORT, https://HOST:PORT or http://HOST:PORT")
        uses_tls = scheme == "https" or not scheme and bool(files.ca or files.certificate or files.certificate_key)
        if has_key and not scheme and not uses_tls and not _is_loopback(host):
            raise InvalidRequest(
                f"{name} is another machine, and without TLS others on the network could read the key: use https://{name}, "
                f"or http://{name} to send the key anyway"
            )
        self._files = files
        self.pems = files.read() if uses_tls else None
        self.name, self.port = host, int(self.authority.rpartition(":")[2])
        self._is_ip, self.prefers_ipv6 = _ip(host) is not None, ":" in host
        self.endpoints = [Endpoint(self, host)] if self._is_ip else []
        self.lookup_error: str | None = None
        self._looked_up_at, self._is_expired = -math.inf, True
        # The process in which a lookup runs. A fork loses the lookup's thread.
        self._lookup_pid: int | None = None

    def is_new(self) -> bool:
        """Whether the first lookup has just begun."""
        return not self.endpoints and not self.lookup_error and time.monotonic() - self._looked_up_at < _FIRST_LOOKUP_SECONDS

    def expire(self) -> None:
        self._is_expired = True
        self.refresh()

    def refresh(self) -> None:
        """Starts a lookup if one is due. It runs in the background, since the system's resolver takes no timeout."""
        interval = _MIN_LOOKUP_SECONDS if self._is_expired or not self.endpoints else _MAX_LOOKUP_SECONDS
        if self._is_ip or time.monotonic() - self._looked_up_at < interval or self._lookup_pid == os.getpid():
            return
        self._looked_up_at, self._is_expired, self._lookup_pid = time.monotonic(), False, os.getpid()
        if not _threads.spawn(self._look_up):
            self._look_up()

    def _look_up(self) -> None:
        try:
            found = dict.fromkeys(str(it[4][0]) for it in socket.getaddrinfo(self.name, self.port, type=socket.SOCK_STREAM))
            known = {endpoint.ip: endpoint for endpoint in self.endpoints}
            if all((":" in ip) != self.prefers_ipv6 for ip in found):
                self.prefers_ipv6 = not self.prefers_ipv6
            self.endpoints, self.lookup_error = [known.get(ip) or Endpoint(self, ip) for ip in found], None
        except Exception as error:  # noqa: BLE001 (whatever the cause, the former addresses are the best there are)
            if not self.lookup_error:
                LOG.warning("%s cannot be resolved: %s", self.name, error)
            self.lookup_error = str(error)
        finally:
            self._lookup_pid = None

    def healthy(self, busy: Collection[Endpoint]) -> list[Endpoint]:
        self.refresh()
        return [it for it in self.endpoints if not (it.is_avoided() or it.is_standby() or it in busy)]

    def reload_certificates(self) -> None:
        """The cause of a failure may be their rotation."""
        if self.pems:
            try:
                self.pems = self._files.read()
            except InvalidRequest:
                pass  # In the middle of a rotation, the former files are the best there are.


def _host(address: str) -> str | None:
    try:
        parts = urlsplit(f"//{address}")
        return parts.hostname if parts.port and parts.netloc == address and "@" not in address else None
    except ValueError:
        return None


def _ip(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def _is_loopback(host: str) -> bool:
    return ip.is_loopback if (ip := _ip(host)) else host == "localhost"


class Endpoints:
    """Round robin over the endpoints that have not failed lately."""

    def __init__(self, names: str | Iterable[str], files: TlsFiles, has_key: bool) -> None:
        listed = names.split(",") if isinstance(names, str) else names
        self.hosts = [Host(name.strip(), files, has_key) for name in listed if name.strip()]
        self._turn, self._is_resolved = 0, False

    def is_resolved(self) -> bool:
        """Whether each name has an address. A name never loses its last one."""
        self._is_resolved = self._is_resolved or all(host.endpoints for host in self.hosts)
        return self._is_resolved

    def all(self) -> list[Endpoint]:
        return [endpoint for host in self.hosts for endpoint in host.endpoints]

    def healthy(self, busy: Collection[Endpoint] = ()) -> Endpoint | None:
        healthy = [endpoint for host in self.hosts for endpoint in host.healthy(busy)]
        if not healthy:
            return None
        # Without a lock: two threads may share a turn, which harms neither.
        turn, self._turn = self._turn, self._turn + 1
        return healthy[turn % len(healthy)]

    def best(self, busy: Collection[Endpoint] = ()) -> Endpoint | None:
        """A `busy` endpoint has an attempt of this call already. It may get another, since it may be a proxy of several nodes."""
        return self.healthy(busy) or min(
            self.all(), key=lambda it: (bool(busy) and it.is_standby(), it in busy, it.failed_at), default=None
        )

    def unresolved(self) -> Unavailable:
        return unavailable("; ".join(f"{it.authority} cannot be resolved: {it.lookup_error or 'timed out'}" for it in self.hosts))
