"""The result of `explain`: a decision with its tree of reasons. The clients for Node.js and Rust print the same text."""

import base64
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError

from ._api import message
from ._errors import QuorateError
from ._references import Reference, Spelling
from ._relationships import Context, Relationship, decode_relationship, decode_time
from ._results import Decision, NoTruthValue

type Verdict = Literal["yes", "no", "unknown"]
"""The result of a part of a check. It is unknown if a caveat lacks parameters, or has failed."""

# By the numbers of `quorate.v1.Verdict` and `CaveatResult`. All other numbers mean "unknown".
_VERDICTS: dict[int, Verdict] = {1: "yes", 2: "no"}
# Control characters, and those that reorder or break a line.
_UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


@dataclass(frozen=True)
class Proof(NoTruthValue):
    """Why the subject has a relation or permission on one object, or does not have it."""

    _instead = "write `step.proof is not None`, or read its field `verdict`"

    resource: Reference
    permission: str
    verdict: Verdict
    condition: str | None
    """The expression of the caveats that influenced the verdict."""
    context: Context
    """The known values of the condition's parameters."""
    missing_context: tuple[str, ...]
    shown_before: bool
    """Whether the steps are elsewhere in the explanation."""
    redacted: bool
    """Whether the steps are left out, because the key is limited to other types."""
    steps: tuple[Step, ...]


@dataclass(frozen=True)
class Step:
    """A reason: a relationship, a further proof, a relationship with the proof that it leads to, or a call."""

    excludes: bool
    """Whether the step counts against the permission, as `banned` does in `viewer - banned`."""
    relationship: Relationship[Reference] | None
    """Stored or contextual. Its caveat has no values here: they are in the `context` of the proof."""
    expired: bool
    call: str | None
    """A caveat or a comparison that the permission calls, as the schema has it."""
    values: tuple[str, ...]
    """The arguments of the call, in words."""
    verdict: Verdict | None
    """The result of the call, or of the relationship's caveat."""
    missing_context: tuple[str, ...]
    redacted: bool
    """Whether the relationship is left out, because the key is limited to other types."""
    proof: Proof | None


@dataclass(frozen=True)
class Explanation(Decision):
    """A decision with its reasons. It prints as an indented tree, whose wording may change."""

    root: Proof
    truncated: bool
    """Whether reasons are left out, because the tree is too large or too deep."""
    redacted: bool
    """Whether reasons are left out, because the key is limited to other types."""
    suspended_at: datetime | None
    """Since when the subject is suspended. The suspension is then the only reason."""

    def __str__(self) -> str:
        lines = list(_draw_proof(self.root, 0, ""))
        if self.suspended_at:
            lines.append("  the subject is suspended")
        if self.truncated:
            lines.append("(truncated)")
        return "\n".join(lines)


def decode_explanation(spelling: Spelling, decision: Decision, trace: Any) -> Explanation:
    if trace.trace_operation_id != "quorate.v1.Explanation+base64":
        raise QuorateError("the answer has no explanation: a proxy may have removed the metadata x-quorate-proof")
    try:
        found = message("quorate.v1.Explanation").FromString(base64.b64decode(trace.source))
    except (DecodeError, ValueError) as error:
        raise QuorateError(f"the explanation cannot be read: {error}") from None
    root = _decode_proof(spelling, found.root)
    since = decode_time(found.suspended_at) if found.HasField("suspended_at") else None
    return Explanation(
        decision.allowed, decision.missing_context, decision.zookie, root, found.truncated, _has_redaction(root), since
    )


def _decode_proof(spelling: Spelling, proof: Any) -> Proof:
    return Proof(
        resource=spelling.reference(proof.resource),
        permission=proof.permission,
        verdict=_VERDICTS.get(proof.verdict, "unknown"),
        condition=proof.condition.expression or None,
        context=MessageToDict(proof.condition.context),
        missing_context=tuple(proof.condition.missing),
        shown_before=proof.shown_before,
        redacted=proof.redacted,
        steps=tuple(_decode_step(spelling, it) for it in proof.steps),
    )


def _decode_step(spelling: Spelling, step: Any) -> Step:
    examined, is_call = step.relationship, step.HasField("call")
    result = step.call.verdict if is_call else examined.result
    return Step(
        excludes=step.exclusions % 2 == 1,
        relationship=decode_relationship(spelling, examined.relationship) if examined.HasField("relationship") else None,
        expired=examined.expired,
        call=step.call.call if is_call else None,
        values=tuple(step.call.values),
        verdict=_VERDICTS.get(result, "unknown") if is_call or result else None,
        missing_context=tuple(step.call.missing if is_call else examined.missing),
        redacted=step.redacted,
        proof=_decode_proof(spelling, step.proof) if step.HasField("proof") else None,
    )


def _has_redaction(proof: Proof) -> bool:
    return proof.redacted or any(it.redacted or it.proof is not None and _has_redaction(it.proof) for it in proof.steps)


def _draw_proof(proof: Proof, depth: int, prefix: str) -> Iterator[str]:
    notes = [
        proof.condition and f"if {proof.condition}",
        _needs(proof.missing_context),
        "shown before" if proof.shown_before else None,
        "redacted" if proof.redacted else None,
    ]
    yield _line(depth, f"{prefix}{proof.resource}#{proof.permission}", proof.verdict, notes)
    for step in proof.steps:
        yield from _draw_step(step, depth + 1)


def _draw_step(step: Step, depth: int) -> Iterator[str]:
    prefix = "unless " if step.excludes else ""
    if title := step.relationship or step.call or step.redacted and "(redacted)":
        caveat = step.relationship.caveat if step.relationship else None
        notes = [caveat and f"with {caveat}", "expired" if step.expired else None, ", ".join(step.values)]
        yield _line(depth, f"{prefix}{title}", step.verdict, [*notes, _needs(step.missing_context)])
        depth, prefix = depth + 1, ""
    if step.proof is not None:
        yield from _draw_proof(step.proof, depth, prefix)


def _needs(missing: tuple[str, ...]) -> str | None:
    return f"needs {', '.join(missing)}" if missing else None


def _line(depth: int, title: str, verdict: Verdict | None, notes: list[str | None]) -> str:
    """`title: verdict (note; note)`, on one line whatever the ids and values contain."""
    noted = "; ".join(filter(None, notes))
    text = "  " * depth + title + (f": {verdict}" if verdict else "") + (f" ({noted})" if noted else "")
    return _UNPRINTABLE.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
