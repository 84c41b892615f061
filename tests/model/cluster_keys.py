"""Rotates a cluster key in the model-based test. Only the newest key may be accepted, also after a move, and after a restore once
the lost removals are repeated. The key may read, and write one relation.
"""

from queries import check_item, relationship_message
from servers import Cluster, Violation

NAME = "application"


class ClusterKeys:
    def __init__(self) -> None:
        self.secrets: list[str] = []  # all but the last are removed
        self.in_backup = ""

    def create(self, cluster: Cluster) -> None:
        rights = ["--scope=read,write", "--store=default", "--only-relation=document#viewer"]
        self.secrets.append(cluster.run("key", "create", NAME, "--cluster", *rights)[0]["key"])

    def replace(self, cluster: Cluster) -> None:
        cluster.run("key", "remove", NAME, "--cluster")
        self.create(cluster)

    def note_backup(self) -> None:
        self.in_backup = self.secrets[-1]

    def repeat_removals(self, cluster: Cluster) -> None:
        """In a restored cluster, which is still closed. Keys that were created since the backup are lost."""
        for secret in (self.in_backup, self.secrets[-1]):
            status, _ = cluster.try_call("/v1/schema/read", "", {"Authorization": f"Bearer {secret}"})
            if status != 503:
                raise Violation("a closed cluster decides about a cluster key", f"{status}")
        if self.in_backup != self.secrets[-1]:
            self.replace(cluster)

    def compare(self, cluster: Cluster) -> None:
        def status(secret: str, path: str, body: object) -> int:
            return cluster.try_call(path, body, {"Authorization": f"Bearer {secret}"})[0]

        statuses = [status(secret, "/v1/permissions/check", check_item("d1", "view", "ann")) for secret in self.secrets]
        if statuses != [403] * (len(statuses) - 1) + [200]:
            raise Violation("cluster keys", f"the statuses, from the oldest key on: {statuses}")
        ban = {"operation": "OPERATION_DELETE", "relationship": relationship_message("document:d1#banned@user:ann")}
        if status(self.secrets[-1], "/v1/relationships/write", {"updates": [ban]}) != 403:
            raise Violation("a key writes another relation", "document#banned")
