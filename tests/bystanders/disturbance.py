"""What a disturber works with. A disturber is a function that starts its clients, and returns once they strain the node."""

import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack

from deployment import Deployment
from tally import Demands, Tally


class Disturbance(ExitStack):
    """`close` ends the disturbance: it sets `is_over`, runs the callbacks, and waits for the threads."""

    def __init__(self, deployment: Deployment, demands: Demands) -> None:
        super().__init__()
        self.deployment, self.demands = deployment, demands
        self.is_over = threading.Event()
        # Most disturbers do nothing wrong either, so some of their own calls are judged too.
        self.tallies: dict[str, Tally] = {}
        # What the disturber achieved, for the report.
        self.notes: list[str] = []
        self.threads: list[Future[None]] = []
        self.pool = ThreadPoolExecutor(max_workers=256)
        self.callback(self.join)

    def tally(self, name: str) -> Tally:
        return self.tallies.setdefault(name, Tally())

    def in_background(self, work: Callable[[], None]) -> None:
        self.threads.append(self.pool.submit(work))

    def join(self) -> None:
        self.pool.shutdown()
        for thread in self.threads:
            thread.result()

    def close(self) -> None:
        self.is_over.set()
        super().close()
