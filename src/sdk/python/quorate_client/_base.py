"""The settings of a client, and what every call does with them."""

import copy
import math
import os
import string
import uuid
from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, Literal, Self
from urllib.parse import quote

from ._api import Method, method
from ._endpoints import Endpoint, Endpoints, File, TlsFiles
from ._errors import InvalidRequest, QuorateError
from ._references import Spelling, required
from ._results import Change, Decision, Filter, WriteResult
from ._retries import AWAIT_HEADER, call_hedged, call_once
from ._steps import Attempt, Flow, Metadata
from ._watches import Watches

type _Zookie = str | Change | Decision | Filter | WriteResult | None
type Zookies = _Zookie | Iterable[_Zookie]

_FULL = {"fully_consistent": True}
_MAX_ZOOKIES = 1_000
_KEY_HEADER = "quorate-idempotency-key"
_IF_REVOKING = ("x-quorate-await-if", "revoking")
# A node that is cut off delays a revocation by 10.5 seconds, and may delay its second attempt too.
_WAIT_SECONDS = 60


class BaseClient:
    _channels_class: ClassVar[type[Any]]

    def __init__(
        self,
        endpoints: str | Iterable[str],
        *,
        key: str | None = None,
        store: str | None = None,
        actor: str | None = None,
        edges: str | Iterable[str] = (),
        ca: File | None = None,
        certificate: File | None = None,
        certificate_key: File | None = None,
        consistency: Literal["full", "fast"] = "full",
        escape_ids: bool = False,
        timeout: float = 10,
        wait: bool | None = None,
        wait_timeout: float | None = None,
    ) -> None:
        """Connects only when a call needs it.

        endpoints: the nodes, each as HOST:PORT, https://HOST:PORT, or http://HOST:PORT for another machine without TLS.
        edges: the edges that get checks first.
        ca, certificate, certificate_key: PEM files. With one of them, HOST:PORT uses TLS.
        consistency: of reads without a zookie. "fast" may miss the writes of the last seconds, unless they were awaited.
        escape_ids: store `ann@example.com` as `ann=40example=2Ecom`.
        timeout: the seconds for all attempts of a call.
        wait: which writes return only when every node and edge enforces them. None: those that can take access away.
            True: all. False: none.
        wait_timeout: the seconds for all attempts of a write that may wait. 60 by default, or `timeout` if that is longer.
        """
        if consistency not in ("full", "fast"):
            raise InvalidRequest(f'the consistency is "full" or "fast", not {consistency!r}')
        files = TlsFiles(ca, certificate_key, certificate)
        self._nodes, self._edges = Endpoints(endpoints, files, bool(key)), Endpoints(edges, files, bool(key))
        if not self._nodes.hosts:
            raise InvalidRequest("no endpoint is named")
        if self._edges.hosts and not store:
            raise InvalidRequest('with `edges`, name the `store`, even "default": an edge would answer from its own store')
        self._metadata = [
            *header("authorization", f"Bearer {key.strip()}" if key else None),
            *header("quorate-store", None if store is None else required(store, "store")),
            *header("quorate-actor", percent_encoded(actor)),
        ]
        self._default_consistency = _FULL if consistency == "full" else {"minimize_latency": True}
        self._spelling = Spelling(escape_ids)
        self._timeout, self._wait = seconds(timeout, 0), _checked_wait(wait)
        self._wait_timeout = seconds(wait_timeout, max(_WAIT_SECONDS, self._timeout))
        self._channels, self._is_original = self._channels_class(), True
        self._watches = Watches()

    @classmethod
    def from_env(cls, **overrides: Any) -> Self:
        """A client with the variables of the command line, such as QUORATE_ENDPOINT and QUORATE_KEY, and these arguments."""
        names = ("key", "store", "actor", "ca", "certificate", "certificate_key")
        settings: dict[str, Any] = {name: os.environ.get(f"QUORATE_{name.upper()}") or None for name in names}
        return cls(**{"endpoints": os.environ.get("QUORATE_ENDPOINT") or "127.0.0.1:50051", **settings, **overrides})

    def with_store(self, store: str) -> Self:
        """A client of another store, which shares this client's connections."""
        return self._derived(header("quorate-store", required(store, "store")))

    def with_actor(self, actor: str) -> Self:
        """A client whose calls the audit log attributes to `actor`. It shares this client's connections, and is cheap to make."""
        return self._derived(header("quorate-actor", percent_encoded(required(actor, "actor"))))

    def _derived(self, metadata: Metadata) -> Self:
        other = copy.copy(self)
        other._metadata, other._is_original, other._watches = replaced(self._metadata, metadata), False, self._watches.derived()
        return other

    def _consistency(self, at_least: Zookies) -> Mapping[str, Any]:
        if at_least is None:
            return self._default_consistency
        given = at_least if isinstance(at_least, Iterable) and not isinstance(at_least, str) else [at_least]
        zookies = dict.fromkeys(it if it is None or isinstance(it, str) else it.zookie for it in given)
        # Full consistency includes every zookie. An object without a zookie needs the client's consistency.
        if len(zookies) > _MAX_ZOOKIES or not all(zookies) and self._default_consistency == _FULL:
            return _FULL
        token = ",".join(zookie for zookie in zookies if zookie)
        return {"at_least_as_fresh": {"token": token}} if token else self._default_consistency

    def _read(self, name: str, fields: Mapping[str, Any], timeout: float | None, metadata: Metadata = ()) -> Flow[Any]:
        return (yield from self._read_at(None, name, fields, timeout, metadata)).response

    def _read_at(
        self, preferred: Endpoint | None, name: str, fields: Mapping[str, Any], timeout: float | None, metadata: Metadata
    ) -> Flow[Attempt]:
        called = method(name)
        request, limit = called.request(**fields), seconds(timeout, self._timeout)
        return call_hedged(self._nodes, called, request, [*self._metadata, *metadata], limit, preferred=preferred)

    def _awaiting(self, wait: bool | None) -> Metadata:
        """Only a node knows whether a write restricts anything, as a ban does. So by default, the node decides."""
        chosen = self._wait if _checked_wait(wait) is None else wait
        return [(AWAIT_HEADER, "required"), _IF_REVOKING] if chosen is None else header(AWAIT_HEADER, "required" if chosen else None)

    def _send(self, called: Method, request: Any, metadata: Metadata, timeout: float | None) -> Flow[tuple[Any, tuple[str, ...]]]:
        """Makes any call. Returns the response, and the names of the unawaited edges."""
        limit = seconds(timeout, self._wait_timeout if AWAIT_HEADER in dict(metadata) else self._timeout)
        arguments = self._nodes, called, request, replaced(self._metadata, metadata), limit
        if called.takes_idempotency_key:
            attempt = yield from _call_with_key(*arguments, seconds(timeout, self._timeout) if _IF_REVOKING in metadata else None)
        else:
            attempt = yield from (call_hedged(*arguments) if called.is_read else call_once(*arguments))
        unawaited = str(dict(attempt.headers).get("quorate-unawaited-points", "")).partition(": ")[2]
        return attempt.response, tuple(unawaited.split(",") if unawaited else ())


def _checked_wait(wait: bool | None) -> bool | None:
    if wait is not None and not isinstance(wait, bool):
        raise InvalidRequest(f"`wait` is True, False or None, not {wait!r}")
    return wait


def _call_with_key(
    nodes: Endpoints, called: Method, request: Any, metadata: Metadata, timeout: float, usual_timeout: float | None
) -> Flow[Attempt]:
    given = dict(metadata).get(_KEY_HEADER)
    key = str(uuid.uuid4()) if given is None else given
    keyed = replaced(metadata, [(_KEY_HEADER, key)])
    try:
        return (yield from call_hedged(nodes, called, request, keyed, timeout, usual_timeout=usual_timeout))
    except QuorateError as error:
        error.idempotency_key = key if isinstance(key, str) else None
        raise


def seconds(timeout: float | None, default: float) -> float:
    chosen = default if timeout is None else timeout
    if not 0 < chosen < math.inf:
        raise InvalidRequest(f"a timeout is a positive number of seconds, not {timeout!r}")
    return chosen


def header(name: str, text: str | None) -> Metadata:
    if text is None:
        return []
    if not isinstance(text, str) or not text.isascii() or not text.isprintable():
        raise InvalidRequest(f"{name} cannot be sent: gRPC's metadata has only printable ASCII characters")
    return [(name, text)]


def percent_encoded(text: str | None) -> str | None:
    return quote(text.strip(), safe=" " + string.punctuation.replace("%", "")) if text else None


def replaced(metadata: Metadata, replacements: Metadata) -> list[tuple[str, str | bytes]]:
    names = dict(replacements)
    return [*(pair for pair in metadata if pair[0] not in names), *replacements]
