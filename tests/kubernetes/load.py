"""Sends steady writes and checks through the Kubernetes Service for clients, and remembers which writes were
acknowledged.
"""

import http.client
import json
import random
import ssl
import threading
import time
from pathlib import Path
from typing import Any

from release import Release

SCHEMA = "definition user {}\ndefinition doc {\nrelation viewer: user\npermission view = viewer\n}\n"
ANN = {"object": {"objectType": "user", "objectId": "ann"}}
FULLY = {"fullyConsistent": True}


class Unanswered(Exception):
    """No node gave an answer; a write may have taken effect."""


class Load:
    def __init__(self, release: Release, hosts: Path) -> None:
        self.hosts, self.service = hosts, f"quorate.{release.namespace}.svc"
        self.key = release.secret("quorate-operator", "key")
        self.trust = ssl.create_default_context(cadata=release.secret("quorate-tls", "ca.crt"))
        self.acknowledged: dict[int, float] = {}
        self.denied: list[int] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.work, daemon=True)

    def addresses(self) -> list[str]:
        return [words[0] for words in map(str.split, self.hosts.read_text().splitlines()) if self.service in words]

    def post(self, path: str, body: object) -> list[Any]:
        """The documents of an answer, from any pod of the Service."""
        try:
            node = http.client.HTTPConnection(random.choice(self.addresses()), 8443, timeout=5)
            node.connect()
            with self.trust.wrap_socket(node.sock, server_hostname=self.service) as node.sock:
                node.request("POST", path, json.dumps(body), {"Authorization": f"Bearer {self.key}"})
                answer = node.getresponse()
                text = answer.read().decode()
        except (OSError, IndexError, http.client.HTTPException) as error:
            raise Unanswered(error) from error
        if answer.status != 200:
            raise Unanswered(text)
        return [json.loads(line) for line in text.splitlines() if line.strip()]

    def work(self) -> None:
        number = 0
        while not self.stopping.wait(0.2):
            number += 1
            relationship = {"resource": {"objectType": "doc", "objectId": str(number)}, "relation": "viewer", "subject": ANN}
            try:
                self.post("/v1/relationships/write", {"updates": [{"operation": "OPERATION_TOUCH", "relationship": relationship}]})
                self.acknowledged[number] = time.monotonic()
                check = {"resource": relationship["resource"], "permission": "view", "subject": ANN, "consistency": FULLY}
                if self.post("/v1/permissions/check", check)[0]["permissionship"] != "PERMISSIONSHIP_HAS_PERMISSION":
                    self.denied.append(number)
            except Unanswered:
                continue

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def lost(self) -> dict[int, float]:
        """The acknowledged writes that the cluster lacks, with their times."""
        assert not self.denied, f"checks missed the writes {self.denied}"
        expected = dict(self.acknowledged)
        for attempts_left in reversed(range(30)):
            try:
                found = self.post("/v1/relationships/read", {"consistency": FULLY, "relationshipFilter": {"resourceType": "doc"}})
                break
            except Unanswered:
                if not attempts_left:
                    raise
                time.sleep(1)
        stored = {int(each["result"]["relationship"]["resource"]["objectId"]) for each in found}
        return {number: at for number, at in expected.items() if number not in stored}
