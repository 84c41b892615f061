"""A step of the model-based test for OpenFGA's `Write`, whose SDKs send several writes under one idempotency key. Only a key's
latest content is a retry, which changes nothing. Any other write takes effect, unless OpenFGA's rules refuse it.
"""

from servers import Cluster, Json, Violation, request

# An idempotency key, or none; "writes" or "deletes"; and the viewers of one document.
KeyedWrite = tuple[str | None, str, list[str]]

MODEL = {
    "schema_version": "1.1",
    "type_definitions": [
        {"type": "user"},
        {
            "type": "document",
            "relations": {"viewer": {"this": {}}},
            "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}},
        },
    ],
}


def must(cluster: Cluster, method: str, path: str, body: Json) -> Json:
    status, documents = request(cluster.gateway_port, method, path, body, cluster.headers)
    if status >= 300:
        raise Violation("a call of OpenFGA failed", f"{path}: {status} {documents}")
    return documents[0] if documents else None


def write_with_reused_keys(cluster: Cluster, writes: list[KeyedWrite]) -> None:
    """Sends the writes to a store of their own."""
    store = f"/stores/{must(cluster, 'POST', '/stores', {'name': 'reused keys'})['id']}"
    must(cluster, "POST", f"{store}/authorization-models", MODEL)
    viewers: set[str] = set()
    latest: dict[str, tuple[str, list[str]]] = {}
    for key, kind, people in writes:
        is_retry = key is not None and latest.get(key) == (kind, people)
        is_possible = viewers.isdisjoint(people) if kind == "writes" else viewers.issuperset(people)
        if is_possible and not is_retry:
            viewers ^= set(people)
        if key is not None and (is_possible or is_retry):
            latest[key] = (kind, people)
        elif key is not None:
            latest.pop(key, None)

        tuples = [{"user": f"user:{person}", "relation": "viewer", "object": "document:plan"} for person in people]
        headers = {"quorate-idempotency-key": key} if key else {}
        status, answer = cluster.try_call(f"{store}/write", {kind: {"tuple_keys": tuples}}, headers)
        stored = {it["key"]["user"].removeprefix("user:") for it in must(cluster, "POST", f"{store}/read", {"page_size": 100})["tuples"]}
        if stored != viewers or (status == 200) != (is_possible or is_retry):
            raise Violation("a write under a reused key", f"{key} {kind} {people}: {status} {answer}; {stored} for {viewers}")
    must(cluster, "DELETE", store, None)
