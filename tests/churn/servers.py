"""Runs the processes of the churn test, with short retention and small budgets: nodes and an edge, and with PostgreSQL
also an edge below that edge, a source's connector and an output of permission tables.
"""

import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from harness import KEY, Cluster, Postgres, call, free_ports, wait_for
from harness.processes import Key

# The node that forms the cluster, takes the calls, and never restarts.
STEADY_NODE = 0
EDGE, EDGE_BELOW, SOURCE, TABLES = "edge", "edge below", "source", "tables"
TIMEOUT_SECONDS = 120
# More than a round writes, so that an edge or an output can always continue. One that loads again would hide its growth.
RETAINED_ENTRIES = 40
GRAPH_MIB = 4
NODE_FLAGS = [
    f"--history-retain-entries={RETAINED_ENTRIES}",
    "--snapshot-after-entries=200",
    "--keep-entries=50",
    f"--cache-graph={GRAPH_MIB}",
    "--block-cache-mib=4",
    "--write-buffer-mib=16",
    # A slow machine must cause neither retries nor elections.
    "--request-timeout-ms=60000",
    "--evaluation-wait-ms=60000",
    "--election-timeout-min-ms=5000",
    "--election-timeout-max-ms=10000",
    "--slow-leader-handover=false",
]

SCHEMA = """use attributes
caveat within_quota(used int) { used >= 0 }
definition user {}
definition session {
    relation owner: user
    relation guest: user
    permission use = owner + guest
}
definition account {
    relation holder: user
    attribute used: int
    permission spend = holder & within_quota(used)
}"""
MAPPING = """source = "guests"
[tables.guests]
relationships = ["session:{session}#guest@user:{id}"]
"""
OUTPUT = """name = "sessions"
permissions = ["session#use"]
"""


class Servers(Cluster):
    def __init__(self, folder: Path, binary: str, postgres: Postgres | None) -> None:
        super().__init__(folder, binary, 3 if postgres else 1, NODE_FLAGS)
        self.flags.append(f"--history-retain-ms={3000 if postgres else 1000}")
        self.environment["QUORATE_MEMORY_MIB"] = "256"
        self.postgres = postgres
        self.edges: list[Key] = [EDGE, EDGE_BELOW] if postgres else [EDGE]
        # Where each process beside the nodes has its metrics, and an edge its API.
        self.ports: dict[Key, int] = dict(zip([EDGE, EDGE_BELOW, SOURCE, TABLES], free_ports(4), strict=True))

    def start_all(self) -> None:
        self.form()
        self.request(STEADY_NODE, "/v1/schema/write", {"schema": SCHEMA})
        # The nodes that restart come first.
        nodes = self.connection_flags(self.numbers[::-1])
        if not self.postgres:
            self.start_edge(EDGE, *nodes)
            return
        create_key = [self.binary, "key", "create", "below", "--scope=edge,read", "--append-to=keys.toml"]
        key = subprocess.run(create_key, cwd=self.folder, env=self.environment, capture_output=True, text=True, check=True)
        self.start_edge(EDGE, "--key-file=keys.toml", *nodes)
        self.start_edge(EDGE_BELOW, f"--endpoint=127.0.0.1:{self.ports[EDGE]}", f"--key={key.stdout.strip()}")
        self.postgres.sql("CREATE TABLE guests (id text PRIMARY KEY, session text, round int)")
        self.start_connector(SOURCE, ["run", f"--source={self.postgres.url}", *nodes], MAPPING)
        self.start_connector(TABLES, ["out", "run", f"--to={self.postgres.url}", *nodes], OUTPUT)

    def start_edge(self, name: str, *flags: str) -> None:
        # With rules, an edge serves AuthZEN.
        (self.folder / "rules.toml").touch()
        command = [self.binary, "edge", "run", "--rules=rules.toml", *flags]
        command += ["--permission=session#use", "--permission=account#spend"]
        command += [f"--listen=127.0.0.1:{self.ports[name]}", f"--client-key={KEY}", f"--data-dir={self.directory(name)}"]
        self.spawn(name, [*command, f"--name={name.replace(' ', '-')}", "--compare-all-every=2s"], cwd=self.folder)
        self.await_output(name, "ready ", TIMEOUT_SECONDS)

    def start_connector(self, name: str, words: list[str], configuration: str) -> None:
        file = self.folder / f"{name}.toml"
        file.write_text(configuration)
        self.spawn(name, [self.binary, "connect", *words, str(file), f"--metrics=127.0.0.1:{self.ports[name]}"])

    def directory(self, key: Key) -> Path:
        """The data directory of a node or an edge."""
        return self.folder / f"{self.name}-{key}"

    def metrics_of(self, key: Key) -> dict[str, float]:
        """Waits until the process reports its metrics."""
        port = self.metrics[key] if isinstance(key, int) else self.ports[key]
        return wait_for(f"the metrics of {key}", lambda: read_metrics(port), TIMEOUT_SECONDS)

    def request(self, key: Key, path: str, body: object, done_before: int = 200, **metadata: str) -> Any:
        """Calls a node or an edge until it answers. `done_before` is the status of a repetition whose first try took effect."""
        port = self.gateways[key] if isinstance(key, int) else self.ports[key]
        headers = {f"quorate-{name}": value for name, value in metadata.items()}

        def answers() -> list[Any]:
            status, answer = call(port, "POST", path, body, TIMEOUT_SECONDS, KEY, metadata=headers)
            if status not in (200, done_before, None, 429, 503, 504):
                raise RuntimeError(f"{path} at {key}: {status} {answer}")
            return [answer] if status in (200, done_before) else []

        return wait_for(f"{key} answers {path}", answers, TIMEOUT_SECONDS, pause=0.1)[0]

    def collect(self) -> None:
        """Waits until the history has passed all but the last rounds, and then compacts every node."""
        position = 'quorate_log_position{{position="{}"}}'.format
        goal = self.metrics_of(STEADY_NODE)[position("applied")] - 1.5 * RETAINED_ENTRIES

        def is_released() -> bool:
            return all(self.metrics_of(number).get(position("oldest"), 0) >= goal for number in self.numbers)

        wait_for("the history is released", is_released, TIMEOUT_SECONDS, pause=0.1)
        # It fails while another member has not copied the old log entries yet.
        self.run_until_done("cluster", "compact")

    def run_until_done(self, *words: str) -> None:
        failures = [""]

        def succeeds() -> bool:
            try:
                self.command(STEADY_NODE, *words)
            except subprocess.CalledProcessError as error:
                failures.append(error.stdout + error.stderr)
                return False
            return True

        try:
            wait_for(f"`quorate {' '.join(words)}` succeeds", succeeds, TIMEOUT_SECONDS, pause=0.5)
        except TimeoutError as error:
            error.add_note(failures[-1])
            raise


def read_metrics(port: int) -> dict[str, float]:
    """By name and labels; empty if there is no answer."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}/metrics", headers={"authorization": f"Bearer {KEY}"})
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
            lines = response.read().decode().splitlines()
    except OSError:
        return {}
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines if line and line[0] != "#")}
