"""Rotates an API key in the model-based test. Only the newest key may be accepted, even after a restore, and a watch
must end when its key is removed.
"""

import http.client
import json
from contextlib import closing

from queries import check_item
from servers import TIMEOUT_SECONDS, Cluster, Violation, eventually


class ReaderKeys:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.secrets: list[str] = []  # all but the last are removed

    def create(self) -> None:
        created = self.cluster.try_run("key", "create", "reader", "--scope=read", "--append-to=keys.toml")
        created.check_returncode()
        self.secrets.append(created.stdout.strip())

    def status(self, secret: str) -> int:
        headers = {"Authorization": f"Bearer {secret}"}
        return self.cluster.try_call("/v1/permissions/check", check_item("d1", "view", "ann"), headers)[0]

    def replace(self) -> None:
        """Removes the key while it watches, and gives its name to a new one."""
        with closing(http.client.HTTPConnection("127.0.0.1", self.cluster.gateway_port, timeout=TIMEOUT_SECONDS)) as connection:
            body = json.dumps({"optionalUpdateKinds": ["WATCH_KIND_INCLUDE_CHECKPOINTS"]})
            headers = {"Authorization": f"Bearer {self.secrets[-1]}", "Content-Type": "application/json"}
            connection.request("POST", "/v1/watch", body, headers)
            watch = connection.getresponse()
            if watch.status != 200:
                raise Violation("a watch failed", f"{watch.status} {watch.read()!r}")
            self.cluster.try_run("key", "remove", "reader", "--from=keys.toml").check_returncode()
            self.create()
            self.cluster.reload_node()
            eventually("the new key is admitted", lambda: self.status(self.secrets[-1]) == 200)
            eventually("the watch of the removed key ends", lambda: self.has_ended(watch))

    def has_ended(self, watch: http.client.HTTPResponse) -> bool:
        line = watch.readline()
        if not line:
            raise Violation("a watch ends without an error", "its key was removed")
        return "error" in json.loads(line)

    def compare(self) -> None:
        statuses = [self.status(secret) for secret in self.secrets]
        if statuses != [403] * (len(statuses) - 1) + [200]:
            raise Violation("keys", f"the statuses, from the oldest key on: {statuses}")
