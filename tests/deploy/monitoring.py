"""Tests the shipped alerts and dashboard: a real Prometheus, with the manual's configuration, scrapes a healthy
deployment that has every component.

No alert may become pending, neither now nor when promtool continues all series for hours, and the dashboard must have data.
"""

import itertools
import json
import math
import re
import shutil
import tempfile
import urllib.parse
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml
from harness import KEY, Cluster, Postgres, Processes, call, fetch, free_ports, wait_for
from impatient import HEALTH, abandon, abandon_http, all_calls, field
from tools import need, run

EXAMPLE = Path("docs/examples/postgres")
RULES = Path("deploy/prometheus/alerts.yml")
EDGE_KEY = "of-the-gateway"
PERMISSIONS = "/authzed.api.v1.PermissionsService/"
# Longer than any rule waits.
MINUTES = 200
# These alerts are right about a test machine with a slow or full disk.
ALERTS = 'ALERTS{alertname!~"QuorateSlowDisk|QuorateDiskFillsUp", warning!~"DISK_.*"}'

# The queries of the dashboard that have no data in this deployment, by a part of their text, and what each needs.
NEEDS_EVENT = {
    "quorate_problems": "a problem",
    "ALERTS": "an alert",
    "quorate_connections_ended_total": "a connection that the node ends",
    "quorate_requests_refused_total": "a request above a limit",
    "quorate_certificate_not_after": "TLS",
    "quorate_read_lease_held": "local reads",
    "quorate_read_lease_lag_entries": "local reads",
    "quorate_stable_": "local reads",
}


def top_panels() -> list[Any]:
    """The dashboard's rows, and the panels that are visible when it opens."""
    return list(json.loads(Path("deploy/grafana/quorate.json").read_text())["panels"])


def all_panels() -> list[Any]:
    return [panel for top in top_panels() for panel in (top, *top.get("panels", []))]


class Deployment:
    """Three nodes, an edge with a key, and two each of connectors, outputs and backup processes."""

    def __init__(self, cluster: Cluster, database: Postgres) -> None:
        self.cluster, self.database, self.rounds = cluster, database, itertools.count()
        self.edge, self.console = free_ports(2)
        self.connectors, self.outputs = free_ports(2), free_ports(2)
        folder = cluster.folder
        cluster.form()
        cluster.stop(2)
        cluster.start(2, f"--console-listen=127.0.0.1:{self.console}")
        cluster.await_ready(2)
        cluster.command(0, "schema", "write", str(EXAMPLE / "schema.zed"))
        database.sql((EXAMPLE / "tables.sql").read_text())
        (folder / "search.toml").write_text('name = "search"\n')
        self.start("edge", "edge", "run", "--permission=document#view", f"--listen=127.0.0.1:{self.edge}")
        for number in range(2):
            self.start(f"connector-{number}", "connect", "run", str(EXAMPLE / "crm.toml"), f"--metrics=127.0.0.1:{self.connectors[number]}")
            self.start(f"output-{number}", "connect", "out", "run", str(folder / "search.toml"), f"--metrics=127.0.0.1:{self.outputs[number]}")
            self.start(f"backup-{number}", "backup", "run", f"--to={folder / 'backups'}")
        self.store = cluster.post(0, "/stores", {"name": "openfga"}, 60)[1]["id"]
        model = {"schema_version": "1.1", "type_definitions": [{"type": "user"}, {
            "type": "doc", "relations": {"viewer": {"this": {}}},
            "metadata": {"relations": {"viewer": {"directly_related_user_types": [{"type": "user"}]}}}}]}
        assert cluster.post(0, f"/stores/{self.store}/authorization-models", model, 60)[0] == 201
        wait_for("a full backup", lambda: any(backup["index"] for backup in self.status()["backups"]), pause=0.5)

    def start(self, name: str, *words: str) -> None:
        variables = {"QUORATE_EDGE_CLIENT_KEYS": EDGE_KEY, "QUORATE_SOURCE": self.database.url, "QUORATE_TARGET": self.database.url}
        self.cluster.spawn(name, [self.cluster.binary, *words, *self.cluster.connection_flags()], env=self.cluster.environment | variables)

    def status(self) -> Any:
        return json.loads(self.cluster.command(0, "cluster", "status", "--json"))

    def http_ports(self) -> list[int]:
        return [*self.cluster.metrics, *self.cluster.gateways, self.console, self.edge, *self.connectors, *self.outputs]

    def use(self) -> None:
        """What applications and probes do, also those that give up."""
        number = next(self.rounds)
        node = number % 3
        client, gateway = self.cluster.clients[node], self.cluster.gateways[node]
        self.database.sql(f"INSERT INTO documents VALUES ('d{number}', 'news')")
        fully, subject = field(1, b"\x20\x01"), field(4, field(1, field(1, "user"), field(2, "ada")))
        check = field(2, field(1, "document"), field(2, "readme")) + field(3, "view") + subject
        fga_key = field(1, "user:ada") + field(2, "viewer") + field(3, f"doc:{number}")
        calls = {
            f"{HEALTH}Check": b"", f"{HEALTH}Watch": b"", f"{PERMISSIONS}CheckPermission": fully + check,
            f"{PERMISSIONS}LookupResources": fully + field(2, "document") + field(3, "view") + subject,
            "/openfga.v1.OpenFGAService/Check": field(1, self.store) + field(2, fga_key) + b"\x38\xc8\x01",
            "/openfga.v1.OpenFGAService/Write": field(1, self.store) + field(2, field(1, fga_key)),
        }
        for path, message in calls.items():
            abandon(client, path, KEY, message)
        abandon(self.edge, f"{PERMISSIONS}CheckPermission", EDGE_KEY, check)
        abandon(self.edge, f"{HEALTH}Check", EDGE_KEY, b"")
        for path in ("/v1/permissions/check", "/v1/experimental/relationships/bulkimport", "/v1/watch", f"/stores/{self.store}/check"):
            abandon_http(gateway, "POST", path, KEY, "{   }")
        for port in self.http_ports():
            abandon_http(port, "GET", "/readyz", KEY)
        self.cluster.command(node, "subject", "suspend", f"user:u{number}", "--reason=test", "--await-enforced")

    def internal_errors(self) -> list[str]:
        names = (name for number in range(3) for name in self.cluster.figures(number))
        return [name for name in names if re.match('quorate_calls_total.*code="(INTERNAL|UNKNOWN|DATA_LOSS)"', name)]


class Prometheus(Processes):
    """A new server with the configuration of the manual, in which only the targets differ."""

    def __init__(self, folder: Path, deployment: Deployment) -> None:
        super().__init__(folder, "prometheus")
        page = Path("docs/operate/monitoring.md").read_text()
        config = yaml.safe_load(re.findall(r"```yaml\n(# prometheus.yml.*?)```", page, re.DOTALL)[0])
        ports = {"quorate": deployment.cluster.metrics, "quorate-edge": [deployment.edge],
                 "quorate-connect": deployment.connectors, "quorate-out": deployment.outputs}
        self.targets = sum(map(len, ports.values()))
        for job in config["scrape_configs"]:
            job["static_configs"] = [{"targets": [f"127.0.0.1:{port}" for port in ports[job["job_name"]]]}]
        (folder / "prometheus.yml").write_text(yaml.safe_dump(config))
        (folder / "edge.key").write_text(EDGE_KEY)
        shutil.copy(RULES, folder)
        [self.port] = free_ports(1)
        # Debian's build would keep its samples in /var/lib, where the next run finds them.
        flags = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address=127.0.0.1:{self.port}"]
        self.spawn("server", ["prometheus", *flags], cwd=folder)
        self.await_output("server", "Server is ready")

    def query(self, expression: str) -> list[Any]:
        status, answer = call(self.port, "GET", f"/api/v1/query?{urllib.parse.urlencode({'query': expression})}", timeout=60)
        assert status == 200, (expression, answer)
        return list(answer["data"]["result"])

    def observe(self, use: Callable[[], None]) -> None:
        """Returns after three scrapes of each target."""

        def is_scraped() -> bool:
            use()
            return len(self.query("count_over_time(up[10m]) >= 3")) == self.targets

        wait_for("three scrapes", is_scraped, seconds=240, pause=3)

    def complaints(self) -> list[str]:
        found = [f"down: {each['metric']}" for each in self.query("up == 0")]
        found += [f"pending: {each['metric']}" for each in self.query(ALERTS)]
        return found + self.later_alerts() + self.empty_panels()

    def later_alerts(self) -> list[str]:
        """Counters go on as they did. A gauge does only if it has grown with the clock."""
        series = []
        for each in self.query('{__name__=~"up|quorate_.*"}[10m]'):
            name, (began, first), (ended, last) = each["metric"].pop("__name__"), each["values"][0], each["values"][-1]
            speed = (float(last) - float(first)) / max(1, ended - began)
            step = 60 * speed if re.search("_(total|bucket|sum|count)$", name) or 0.9 < speed < 1.1 else 0
            labels = ",".join(f"{label}={json.dumps(value)}" for label, value in each["metric"].items())
            if math.isfinite(speed):
                series.append({"series": f"{name}{{{labels}}}", "values": f"{float(last):f}{step:+f}x{MINUTES}"})
        query = {"expr": f"last_over_time({ALERTS}[{MINUTES}m])", "eval_time": f"{MINUTES}m", "exp_samples": []}
        test = {"interval": "1m", "input_series": series, "promql_expr_test": [query]}
        (self.folder / "later.yml").write_text(json.dumps({"rule_files": [RULES.name], "evaluation_interval": "5m", "tests": [test]}))
        code, out, err = run("promtool", "test", "rules", str(self.folder / "later.yml"))
        return [f"within {MINUTES} minutes: {out}{err}"] if code else []

    def empty_panels(self) -> list[str]:
        queries = [(panel["title"], target["expr"]) for panel in all_panels() for target in panel.get("targets", [])]
        unused = [part for part in NEEDS_EVENT if not any(part in query for _, query in queries)]
        assert not unused, f"the dashboard has no {unused}"
        empty, with_data = [], set()
        for title, query in queries:
            # As Grafana fills them in by default.
            filled = re.sub(r"\$(cluster|namespace)", ".*", query).replace("$__rate_interval", "1m")
            has_data = any(each["value"][1] != "NaN" for each in self.query(filled))
            empty += [] if has_data or any(part in query for part in NEEDS_EVENT) else [f"no data in {title}: {filled}"]
            with_data |= {title} if has_data else set()
        visible = {panel["title"] for panel in top_panels() if panel["type"] != "row"}
        return empty + [f"{title} is empty, and not in a collapsed row" for title in visible - with_data]


def check_dashboard_begins_with_figures_and_collapses_optional_components(_: str) -> None:
    assert {panel["type"] for panel in top_panels() if panel["gridPos"]["y"] == 0} == {"stat"}
    for panel in top_panels():
        optional = re.search("quorate_(edge|connect|out|backup|audit|read_lease|certificate)_", json.dumps(panel))
        assert not optional or panel.get("collapsed"), f"{panel['title']} is empty on a plain cluster"
    places = [panel["gridPos"] for panel in top_panels()]
    cells = [(at["x"] + x, at["y"] + y) for at in places for x in range(at["w"]) for y in range(at["h"])]
    assert len(cells) == len(set(cells)), "panels overlap"
    assert len({panel["id"] for panel in all_panels()}) == len(all_panels()), "two panels have the same id"
    for panel in all_panels():
        assert panel["type"] == "row" or panel.get("description"), f"{panel['title']} has no description"


def check_healthy_deployment_raises_no_alert(binary: str) -> None:
    need("prometheus")
    # No election, however busy the machine is.
    flags = ["--election-timeout-min-ms=5000", "--election-timeout-max-ms=8000"]
    with tempfile.TemporaryDirectory() as folder, Postgres("wal_level=logical", "shared_buffers=32MB") as database, \
            Cluster(Path(folder), binary, flags=flags) as cluster:
        deployment = Deployment(cluster, database)
        for port in deployment.http_ports():
            wait_for(f"/readyz at port {port}", lambda port=port: call(port, "GET", "/readyz")[0] == 200)
            assert call(port, "GET", "/livez")[0] == 200, port
        for ports, prefix in ((deployment.connectors, "quorate_connect"), (deployment.outputs, "quorate_out")):
            roles = sorted(re.findall(rf"^{prefix}_(active|standby)\S* 1$", "".join(fetch(port, "/metrics", 60) for port in ports), re.MULTILINE))
            assert roles == ["active", "standby"], (prefix, roles)
        for path in all_calls():
            abandon(cluster.clients[0], path, KEY)
        # A machine that stalls raises an alert rightly, but not each time.
        for attempt in range(3):
            with Prometheus(Path(folder, f"prometheus-{attempt}"), deployment) as prometheus:
                prometheus.observe(deployment.use)
                complaints = prometheus.complaints()
            assert not deployment.internal_errors(), deployment.internal_errors()
            if not complaints:
                break
            print("\n".join(complaints))
        assert not complaints, "\n".join(complaints)
        assert deployment.status()["older_processes"] == []
        # The silence about standbys must not hide that no process is active.
        database.end()
        with Prometheus(Path(folder, "prometheus-outage"), deployment) as prometheus:
            inactive = 'ALERTS{alertname="QuorateOutputInactive"}'
            wait_for("an alert about the output without an active process", lambda: prometheus.query(inactive), seconds=150, pause=1)
