"""The new-enemy workload: revocations through the proxy, and checks of the last acknowledged one at every address."""

import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Self

from deployment import Store
from harness import wait_for

PAUSE_SECONDS = 0.1


class Workload:
    def __init__(self, store: Store, edges: dict[str, int]) -> None:
        self.store, self.proxy = store, store.deployment.http
        self.ports = {"proxy": self.proxy, "old address": store.one.gateways[1], "new address": store.two.gateways[1]} | edges
        self.revoked = 0
        self.longest_write = 0.0
        self.write_errors: set[int | None] = set()
        # The addresses that have allowed a revoked document, and those that have failed.
        self.stale: set[str] = set()
        self.failed: set[str] = set()
        # The newest revocation that was checked at each address.
        self.checked = dict.fromkeys(self.ports, 0)
        self.ended = threading.Event()
        self.threads = ThreadPoolExecutor(len(self.ports) + 1)
        self.tasks: list[Future[None]] = []

    def __enter__(self) -> Self:
        self.tasks = [self.threads.submit(self.write), *(self.threads.submit(self.check, name) for name in self.ports)]
        return self

    def __exit__(self, *_: object) -> None:
        self.ended.set()
        for task in self.tasks:
            task.result()

    def write(self) -> None:
        began = time.monotonic()
        while not self.ended.wait(PAUSE_SECONDS):
            if (status := self.store.hand_over(self.proxy, self.revoked)) != 200:
                self.write_errors.add(status)
                continue
            self.revoked += 1
            self.longest_write, began = max(self.longest_write, time.monotonic() - began), time.monotonic()

    def check(self, name: str) -> None:
        while not self.ended.wait(PAUSE_SECONDS):
            revoked = self.revoked
            decision = self.store.check(self.ports[name], revoked - 1)
            if decision is not False:
                (self.stale if decision else self.failed).add(name)
            self.checked[name] = revoked

    def await_progress(self) -> None:
        wanted = self.revoked + 3
        wait_for("later revocations are checked everywhere", lambda: min(self.checked.values()) >= wanted)

    def verify(self) -> None:
        """After the workload has ended: no stale allow, and no lost write."""
        assert not self.stale, f"stale allows at {self.stale}"
        assert self.revoked < self.store.size, "the revocations ran out of grants"
        stored = set(self.store.run(None, "relationship read --all --consistency full").split())
        for document in range(self.store.size):
            viewers = [user for user in ["ann", "bob"] if f"doc:{document}#viewer@user:{user}" in stored]
            # The outcome of the last write may be unknown.
            assert viewers == ["bob" if document < self.revoked else "ann"] or document == self.revoked, (document, viewers)
