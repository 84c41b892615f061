"""Manages one Helm release of the chart for the Kubernetes test, in a namespace of its own, as an operator would."""

import base64
import json
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness import wait_for

STARTED = time.monotonic()
SETTINGS = {"store": {"disk_reserve_percent": 1}}


def say(text: str) -> None:
    print(f"{time.monotonic() - STARTED:5.0f} s  {threading.current_thread().name}: {text}", flush=True)


def run(*command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, check=False, input=stdin, capture_output=True, text=True, timeout=900)


def succeed(*command: str, stdin: str = "") -> str:
    done = run(*command, stdin=stdin)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stderr}{done.stdout}"
    return done.stdout


def eventually(what: str, holds: Callable[[], object], seconds: float = 240) -> None:
    wait_for(what, holds, seconds, pause=1)
    say(what)


def provide_volumes(state: Path) -> None:
    """A default class with local volumes, none of which is used twice."""
    default = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    items: list[object] = [{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": default,
                            "provisioner": "kubernetes.io/no-provisioner", "volumeBindingMode": "WaitForFirstConsumer"}]
    for number in range(72):
        path = state / "volumes" / str(number)
        (path / "lost+found").mkdir(parents=True)
        machine = {"key": "kubernetes.io/hostname", "operator": "In", "values": [f"m{number % 3 + 1}"]}
        spec = {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local",
                "local": {"path": str(path)}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [machine]}]}}}
        items.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"v{number}"}, "spec": spec})
    succeed("kubectl", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


class Release:
    def __init__(self, namespace: str) -> None:
        self.namespace = namespace
        self.values: dict[str, Any] = {"image": {"repository": "localhost/quorate", "tag": "new"}, "settings": SETTINGS}
        succeed("kubectl", "create", "namespace", namespace)
        succeed("kubectl", "label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")

    def kubectl(self, *words: str, stdin: str = "") -> str:
        return succeed("kubectl", "--namespace", self.namespace, *words, stdin=stdin)

    def helm(self, chart: str = "deploy/helm", **changes: object) -> subprocess.CompletedProcess[str]:
        """Installs or upgrades, with these values in place of the earlier ones."""
        self.values |= changes
        return run("helm", "upgrade", "--install", "quorate", chart, "--namespace", self.namespace, "--timeout", "10m",
                   "--values", "-", stdin=json.dumps(self.values))

    def change(self, **changes: Any) -> None:
        done = self.helm(**changes)
        assert done.returncode == 0, done.stderr

    def apply(self, *flags: str, **changes: object) -> None:
        """Renders the chart, applies it, and waits for its jobs."""
        self.values |= changes
        jobs = ("job", "--selector", "app.kubernetes.io/component=job")
        self.kubectl("delete", *jobs)
        self.kubectl("apply", "-f", "-", stdin=succeed("helm", "template", "quorate", "deploy/helm", "--namespace", self.namespace,
                                                       *flags, "--values", "-", stdin=json.dumps(self.values)))
        self.kubectl("wait", "--for=condition=complete", "--timeout=5m", *jobs)

    def secret(self, name: str, key: str) -> str:
        return base64.b64decode(json.loads(self.kubectl("get", "secret", name, "-o", "json"))["data"][key]).decode()

    def pods(self, component: str = "node") -> dict[str, Any]:
        found = self.kubectl("get", "pods", "--selector", f"app.kubernetes.io/component={component}", "-o", "json")
        return {pod["metadata"]["name"]: pod for pod in json.loads(found)["items"]}

    def ready(self, component: str = "node") -> dict[str, str]:
        """The ids of the ready pods, by their names."""
        return {name: pod["metadata"]["uid"] for name, pod in self.pods(component).items()
                if "deletionTimestamp" not in pod["metadata"]
                and any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))}

    def within(self, pod: str, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command line in a node's pod, as a client of that node."""
        client = "export QUORATE_KEY=$QUORATE_KEYS QUORATE_CA=/etc/quorate/tls/ca.crt QUORATE_ENDPOINT=https://$QUORATE_CLIENT_ADVERTISE"
        return run("kubectl", "--namespace", self.namespace, "exec", "-i", pod, "--", "sh", "-c", f"{client}; {command}", stdin=stdin)

    def must(self, pod: str, command: str, stdin: str = "") -> str:
        done = self.within(pod, command, stdin)
        assert done.returncode == 0, f"{command}: {done.stderr}{done.stdout}"
        return done.stdout

    def status(self, pod: str) -> Any:
        """The status of the cluster, if it has no problem."""
        done = self.within(pod, "quorate cluster status --check --json")
        return json.loads(done.stdout) if done.returncode == 0 else None

    def healthy_status(self, pod: str) -> Any:
        """The status of the cluster. Fails with the cluster's problems, if it has any."""
        return json.loads(self.must(pod, "quorate cluster status --check --json"))

    def lose_volumes(self, *pods: str) -> None:
        self.kubectl("delete", "pvc", "--wait=false", *(f"data-{pod}" for pod in pods))
        self.kubectl("delete", "pod", *pods)

    def describe(self) -> str:
        """What helps to understand a failure."""
        logs = run("kubectl", "--namespace", self.namespace, "logs", "--selector", "app.kubernetes.io/name=quorate", "--prefix",
                   "--tail", "15", "--ignore-errors").stdout
        return self.kubectl("get", "pods,pvc", "-o", "wide") + logs
