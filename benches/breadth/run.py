"""One run of a group of rows, at one size: its directory, its commands, and the costs that it has recorded."""

import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

from harness import Processes
from measurement import LINEAR, Cost, FrontCost, Usage

LAUNCHER = str(Path(__file__).resolve().with_name("launcher.py"))


@dataclass
class Run:
    binary: str
    folder: Path
    size: int
    random: Random
    wanted_rows: re.Pattern[str]
    # Ends the servers with the run.
    stack: ExitStack
    costs: list[Cost] = field(default_factory=list)
    front_costs: list[FrontCost] = field(default_factory=list)

    def wants(self, title: str) -> bool:
        return bool(self.wanted_rows.search(title))

    def record(self, *attempts: Cost) -> None:
        """Keeps the cheapest attempt, which other work has disturbed least."""
        if self.wants(attempts[0].title):
            self.costs.append(min(attempts, key=lambda cost: cost.seconds))

    def save(self, name: str, content: str | Iterable[str]) -> str:
        """Writes a text, or lines, into the directory of the commands. Returns `name`."""
        with (self.folder / name).open("w") as file:
            file.writelines([content] if isinstance(content, str) else (f"{line}\n" for line in content))
        return name

    def execute(self, command: Sequence[str], statuses: Collection[int] = (0,)) -> Usage:
        """Runs a command, whose output `printed` then returns."""
        environment = Processes(self.folder, "command").environment
        launch = [sys.executable, "-S", "-I", LAUNCHER, "usage", *command]
        with (self.folder / "out").open("wb") as out, (self.folder / "err").open("wb") as err:
            subprocess.run(launch, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=err, check=True)
        status, seconds, mib = self.printed("usage").split()
        if int(status) not in statuses:
            ends = f"{self.printed('err')[-800:]} {self.printed()[-300:]}"
            raise RuntimeError(f"{shlex.join(command):.300}: status {status}: {ends}")
        return Usage(float(seconds), float(mib))

    def printed(self, stream: str = "out") -> str:
        return (self.folder / stream).read_text()

    def offline(self, title: str, words: str, growth: int = LINEAR, statuses: Collection[int] = (0,), times: int = 1) -> None:
        """A row for a command that needs no server."""
        command = [self.binary, *shlex.split(words)]
        self.record(*(Cost(title, growth, client=self.execute(command, statuses)) for _ in range(times)))


@dataclass(frozen=True)
class Group:
    """Rows that share their servers and data. `size` is the smaller of the two."""

    name: str
    measure: Callable[[Run], None]
    size: int
    compares_fronts: bool = False
