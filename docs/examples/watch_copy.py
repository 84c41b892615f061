"""Keeps a copy of all relationships in memory, and resumes at another node after a failure. See docs/develop/watch.md.

    pip install authzed
    quorate dev &
    python watch_copy.py

Environment: QUORATE_ENDPOINT (nodes, with commas), QUORATE_KEY. The defaults are those of `quorate dev`.
"""

import os
import sys
import time
from collections.abc import Iterable

import grpc
from authzed.api.v1 import Relationship, RelationshipUpdate, SyncClient, WatchRequest, ZedToken
from grpcutil import insecure_bearer_token_credentials

ENDPOINTS = os.getenv("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053")
KEY = os.getenv("QUORATE_KEY", "quorate-dev")

OPTIONS = [
    ("grpc.lb_policy_name", "round_robin"),
    ("grpc.max_receive_message_length", -1),  # One transaction can exceed the default of 4 MiB.
    ("grpc.keepalive_time_ms", 10_000),  # With these three, a frozen node ends the stream with UNAVAILABLE.
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
]
client = SyncClient(f"ipv4:{ENDPOINTS}", insecure_bearer_token_credentials(KEY), OPTIONS)
Copy = dict[str, Relationship]


def apply(copy: Copy, updates: Iterable[RelationshipUpdate]) -> None:
    for update in updates:
        one = update.relationship
        resource, subject = one.resource, one.subject.object
        key = (f"{resource.object_type}:{resource.object_id}#{one.relation}"
               f"@{subject.object_type}:{subject.object_id}#{one.subject.optional_relation}")
        if update.operation == RelationshipUpdate.OPERATION_DELETE:
            copy.pop(key, None)
        else:
            copy[key] = one


def follow() -> None:
    copy: Copy = {}
    token: ZedToken | None = None
    while True:
        request = WatchRequest(
            optional_start_cursor=token,
            optional_update_kinds=["WATCH_KIND_INCLUDE_RELATIONSHIP_UPDATES", "WATCH_KIND_INCLUDE_CHECKPOINTS"],
        )
        metadata = []
        if token is None:  # The first start, or an interrupted snapshot: load everything.
            copy, metadata = {}, [("quorate-watch-snapshot", "true")]
        try:
            for message in client.Watch(request, metadata=metadata):
                apply(copy, message.updates)
                if message.HasField("changes_through"):  # The parts of a snapshot have no token.
                    token = message.changes_through
                    print(f"{len(copy)} relationships at {token.token}", flush=True)
        except grpc.RpcError as error:
            if error.code() in (grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.FAILED_PRECONDITION) and token:
                token = None  # The cluster cannot continue from this token.
            elif error.code() not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED,
                                      grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.CANCELLED,
                                      grpc.StatusCode.INTERNAL, grpc.StatusCode.UNKNOWN):  # A proxy has reset the stream.
                raise
            print(f"reconnecting after {error.code().name}: {error.details()}", file=sys.stderr)
        time.sleep(1)


if __name__ == "__main__":
    follow()
