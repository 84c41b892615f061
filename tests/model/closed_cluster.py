"""Checks a restored cluster in the model-based test: until it is opened, it answers only the queries that an administrator has
typed. Its connectors work meanwhile.
"""

import http.client
import json
from contextlib import closing

from queries import check_item
from servers import TIMEOUT_SECONDS, Cluster, Json, Violation

TYPED = {"grpc-metadata-x-quorate-interactive": "true"}
UNAVAILABLE = 503


def is_refused(cluster: Cluster, path: str, body: Json, headers: dict[str, str]) -> bool:
    """Reads the body only of a refusal, since a watch has no end."""
    with closing(http.client.HTTPConnection("127.0.0.1", cluster.gateway_port, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"} | cluster.headers | headers)
        response = connection.getresponse()
        return response.status == UNAVAILABLE and b"quorate cluster open" in response.read()


def check_and_open(cluster: Cluster, reader_key: str) -> None:
    item = check_item("d1", "view", "ann")
    evaluation = {"subject": {"type": "user", "id": "ann"}, "action": {"name": "view"}, "resource": {"type": "document", "id": "d1"}}
    queries = {
        "/v1/permissions/check": item,
        "/v1/permissions/checkbulk": {"items": [item]},
        "/v1/permissions/resources": {"resourceObjectType": "document", "permission": "view", "subject": item["subject"]},
        "/v1/relationships/read": {"relationshipFilter": {"resourceType": "document"}},
        "/v1/relationships/exportbulk": {},
    }
    for path, body in (queries | {"/access/v1/evaluation": evaluation}).items():
        for headers in [{}, {"quorate-store": "open"}]:
            if not is_refused(cluster, path, body, headers):
                raise Violation("a closed cluster answers an application", f"{path} {headers}")
        if not is_refused(cluster, path, body, TYPED | {"Authorization": f"Bearer {reader_key}"}):
            raise Violation("a closed cluster answers a key without the scope admin", path)
    for path, body in queries.items():
        cluster.call(path, body, TYPED)
    if not is_refused(cluster, "/v1/watch", {"optionalUpdateKinds": ["WATCH_KIND_INCLUDE_CHECKPOINTS"]}, TYPED):
        raise Violation("a closed cluster feeds a watch", "with the scope admin")
    cluster.run("cluster", "open")
