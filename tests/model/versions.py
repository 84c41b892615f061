"""Compares the listed schema versions with the reference model: each can be shown, and has its true author or, if the version
came from another store, none.
"""

from model import Model, Version
from schema import schema_text
from servers import Cluster, Json, Violation

# The operation of all writes of a move or a restore.
COPY_OPERATION = "f" * 16


def listed_versions(cluster: Cluster) -> list[Json]:
    """The active version comes first."""
    [answer] = cluster.call("/quorate/v1/schema/versions/list", None)
    return [*answer["versions"], *answer["kept"]]


def reason_of(listed: Json) -> str | None:
    """`None` unless a client's write is listed as the version's origin."""
    write = listed.get("write")
    return str(write["reason"]) if write and write["operation"] != COPY_OPERATION else None


def note_versions_of_move(target: Cluster, model: Model) -> None:
    """A move writes the schema once itself, before it brings the original's versions."""
    for listed in listed_versions(target)[1:2]:
        model.versions.setdefault(listed["id"], Version(model.variant, None))


def compare_listed_versions(cluster: Cluster, model: Model) -> None:
    versions = listed_versions(cluster)
    ids = [listed["id"] for listed in versions]
    if ids[0] != model.active_version or not model.released.keys() <= set(ids) <= model.versions.keys():
        raise Violation("the listed versions", f"{ids}; active: {model.active_version}; released: {list(model.released)}")
    for listed in versions:
        expected = model.versions[listed["id"]]
        status, [shown] = cluster.try_call("/quorate/v1/schema/versions/read", {"id": listed["id"]})
        if status != 200 or shown["schema"] != schema_text(expected.variant):
            raise Violation("the text of a listed version", f"{listed['id']}: {status} {shown}")
        if reason_of(listed) != expected.reason:
            raise Violation("the author of a version", f"{listed}; expected the reason {expected.reason}")
