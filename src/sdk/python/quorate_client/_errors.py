"""The errors of a call, and how a gRPC status becomes one."""

from contextlib import suppress
from typing import Any, Literal

import grpc
from google.protobuf.message import DecodeError

from ._api import message

Effect = Literal["none", "unknown", "stored", "partial"]


class QuorateError(Exception):
    """A call failed. An error never allows anything."""

    code: str = "UNKNOWN"
    """The name of the gRPC code."""
    reason: str | None = None
    """The node's reason, such as `UNKNOWN_DEFINITION`. None if no node has answered."""
    effect: Effect = "none"
    """What the call has changed."""
    zookie: str | None = None
    """The zookie of a write that is stored, but not enforced yet."""
    idempotency_key: str | None = None
    """The key with which to repeat a write whose effect is unknown."""
    retry_after: float = 0
    """The seconds for which a rate limit refuses further calls."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.details: dict[str, str] = {}

    def __str__(self) -> str:
        return super().__str__() + (" (the write may or may not take effect)" if self.effect == "unknown" else "")


class Denied(QuorateError):
    """The subject lacks the permission, or has it only if `missing_context` has certain values."""

    code = "PERMISSION_DENIED"
    missing_context: tuple[str, ...] = ()


class InvalidRequest(QuorateError, ValueError):
    """An argument is malformed, such as an id, or a relationship does not fit the schema."""

    code = "INVALID_ARGUMENT"


class KeyRefused(QuorateError):
    """The API key is unknown, or may not make this call. This says nothing about the subject."""


class NotFound(QuorateError):
    """There is no such store, or the store has no schema."""


class AlreadyExists(QuorateError):
    """The relationship of a `create`, or the store, exists."""


class PreconditionFailed(QuorateError):
    """A precondition of the write did not hold."""


class NotEnforced(QuorateError):
    """The write is stored, but a node or an edge may still answer without it."""


class ZookieRefused(QuorateError):
    """The zookie is damaged, or names a state that the cluster does not have."""


class Unavailable(QuorateError):
    """No node could answer before the deadline."""


_BY_REASON: dict[str | None, type[QuorateError]] = {
    "WRITE_OR_DELETE_PRECONDITION_FAILURE": PreconditionFailed,
    "NOT_ENFORCED": NotEnforced,
    "RATE_LIMITED": Unavailable,
    **dict.fromkeys(("INVALID_ZOOKIE", "FOREIGN_ZOOKIE", "ZOOKIE_FROM_FUTURE", "REVISION_EXPIRED"), ZookieRefused),
}
_BY_CODE: dict[str, type[QuorateError]] = {
    "INVALID_ARGUMENT": InvalidRequest,
    "NOT_FOUND": NotFound,
    "ALREADY_EXISTS": AlreadyExists,
    **dict.fromkeys(("UNAUTHENTICATED", "PERMISSION_DENIED"), KeyRefused),
    **dict.fromkeys(("UNAVAILABLE", "DEADLINE_EXCEEDED", "ABORTED", "CANCELLED", "RESOURCE_EXHAUSTED"), Unavailable),
}
_CODE_NAMES = {code.value[0]: code.name for code in grpc.StatusCode}
_EFFECTS: dict[str, Effect] = {"none": "none", "stored": "stored", "partial": "partial"}


def unavailable(text: str, code: str = "UNAVAILABLE", is_read: bool = True) -> Unavailable:
    """A failure that the client itself has noticed."""
    error = Unavailable(text)
    error.code, error.effect = code, "none" if is_read else "unknown"
    return error


def is_reset(code: str, reason: str | None) -> bool:
    """Whether this is how gRPC reports a stream that a proxy has reset. A node's error has a reason."""
    return reason is None and code in ("INTERNAL", "UNKNOWN", "CANCELLED")


def from_status(status: Any, is_read: bool) -> QuorateError:
    """The error for a `google.rpc.Status`."""
    code, reason, details, retry_after = _CODE_NAMES.get(status.code, "UNKNOWN"), None, {}, 0.0
    for detail in status.details:
        with suppress(DecodeError):
            if detail.type_url.endswith("/google.rpc.ErrorInfo"):
                info = message("google.rpc.ErrorInfo").FromString(detail.value)
                reason, details = info.reason.removeprefix("ERROR_REASON_"), dict(info.metadata)
            elif detail.type_url.endswith("/google.rpc.RetryInfo"):
                delay = message("google.rpc.RetryInfo").FromString(detail.value).retry_delay
                retry_after = delay.seconds + delay.nanos / 1e9
    # Waiting frees neither a disk nor a store's quota.
    is_full = details.get("limit_of") in ("disk", "relationships")
    kind = QuorateError if is_full else _BY_REASON.get(reason) or _BY_CODE.get(code, QuorateError)
    error = (Unavailable if is_reset(code, reason) else kind)(status.message)
    error.code, error.reason, error.details, error.retry_after = code, reason, details, retry_after
    error.zookie = details.get("zookie") if kind is NotEnforced else None
    error.effect = "none" if is_read else _effect(error)
    return error


def _effect(error: QuorateError) -> Effect:
    if "effect" in error.details:
        return _EFFECTS.get(error.details["effect"], "unknown")
    if error.details.get("relationships_loaded", "0") != "0":
        return "partial"
    # An error without a reason is not a node's: the write may have arrived.
    return "unknown" if error.reason in (None, "OUTCOME_UNKNOWN", "INTERNAL", "ANOTHER_LEADS") else "none"


def from_rpc_error(error: Any, is_read: bool, address: str) -> QuorateError:
    """The error for a failed call of `grpc` or `grpc.aio` at `address`."""
    status = message("google.rpc.Status")()
    for name, encoded in error.trailing_metadata() or ():
        if name == "grpc-status-details-bin":
            with suppress(DecodeError):
                status.ParseFromString(encoded)
    status.code = error.code().value[0]
    status.message = error.details() or "" if status.details else f"{address}: {error.details() or error.code().name}"
    return from_status(status, is_read)
