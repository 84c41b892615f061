"""Tests the Helm chart and its job against a real Kubernetes API server. There are no controllers and no kubelets, so
the checks create pods and their status themselves. tests/kubernetes has the tests on a full cluster.
"""

import base64
import contextlib
import json
import os
import socket
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

from chart import RESTORE, Values, template
from deploy_files import CHART
from harness import wait_for
from tools import Skip, need, run, succeed

RELEASED = "fa5fd0d1"
ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


def eventually(what: str, holds: Callable[[], object]) -> None:
    wait_for(what, holds, 180, pause=0.3)


def loopback() -> str:
    """IPv6 where this machine has it."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return "127.0.0.1"
    return "::1"


class Api:
    """The server, with the folder and the processes of all checks."""

    def __init__(self, binary: str, base: int, stack: contextlib.ExitStack) -> None:
        for tool in ("etcd", "kube-apiserver", "kubectl", "helm"):
            need(tool)
        self.binary, self.base, self.stack, self.host = binary, base, stack, loopback()
        self.folder = folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.env = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        self.env |= {"KUBECONFIG": f"{folder}/config", "KUBECACHEDIR": f"{folder}/cache"}
        (folder / "tokens").write_text("test,admin,admin,system:masters\n")
        (folder / "config").touch(0o600)
        (folder / "config").write_text(json.dumps({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            "users": [{"name": "c", "user": {"token": "test"}}],
            "clusters": [{"name": "c", "cluster": {"server": f"https://{self.address(0)}", "insecure-skip-tls-verify": True}}]}))
        succeed("openssl", "genrsa", "-out", f"{folder}/accounts.key", "2048")
        etcd = f"http://127.0.0.1:{base + 1}"
        self.start("etcd", f"--data-dir={folder}/etcd", f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}",
                   f"--listen-peer-urls=http://127.0.0.1:{base + 2}", "--unsafe-no-fsync")
        services = "fd00::/112" if ":" in self.host else "10.96.0.0/24"
        self.start("kube-apiserver", f"--etcd-servers={etcd}", f"--cert-dir={folder}", f"--secure-port={base}",
                   f"--bind-address={self.host}", f"--advertise-address={self.host}", "--endpoint-reconciler-type=none",
                   f"--token-auth-file={folder}/tokens", "--authorization-mode=RBAC", "--disable-admission-plugins=ServiceAccount",
                   f"--service-account-key-file={folder}/accounts.key", f"--service-account-signing-key-file={folder}/accounts.key",
                   "--service-account-issuer=https://test", f"--service-cluster-ip-range={services}")
        eventually("the API server is ready", lambda: run("kubectl", "get", "--raw", "/readyz", env=self.env)[0] == 0)

    def address(self, offset: int) -> str:
        return f"[{self.host}]:{self.base + offset}" if ":" in self.host else f"{self.host}:{self.base + offset}"

    def start(self, *command: str) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, env=self.env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.stack.callback(process.wait)
        self.stack.callback(process.kill)
        return process


class Release:
    """A release in a namespace of its own."""

    def __init__(self, api: Api, namespace: str) -> None:
        self.api, self.namespace = api, namespace
        self.kubectl("create", "namespace", namespace)

    def kubectl(self, *words: str, stdin: str | None = None) -> str:
        return succeed("kubectl", "--namespace", self.namespace, *words, env=self.api.env, stdin=stdin)

    def get(self, kind: str, name: str) -> Any:
        return json.loads(self.kubectl("get", kind, name, "--ignore-not-found", "-o", "json") or "{}")

    def patch(self, kind: str, name: str, change: Values) -> None:
        status = ["--subresource=status"] if "status" in change else []
        self.kubectl("patch", kind, name, "--type=merge", *status, "--patch", json.dumps(change))

    def refusal(self, values: Values, *flags: str, chart: Path = CHART) -> str:
        """Installs or upgrades, and returns the error, if any."""
        code, _, said = run("helm", "upgrade", "--install", "quorate", str(chart), "--namespace", self.namespace, "--no-hooks",
                            "--values", "-", *(flags or ["--reset-values"]), env=self.api.env, stdin=json.dumps(values))
        return said if code else ""

    def upgrade(self, values: Values, *flags: str, chart: Path = CHART) -> None:
        assert not (said := self.refusal(values, *flags, chart=chart)), said

    def may_form(self) -> bool:
        """Whether a voter that starts now gets the permission, by the kubelet's order of variables."""
        node = self.get("statefulset", "quorate")["spec"]["template"]["spec"]["containers"][0]
        name = "QUORATE_CLUSTER_FORM"
        sources = [(each["configMapRef"]["name"], name) for each in node.get("envFrom", [])]
        sources += [(ref["name"], ref["key"]) for each in node["env"] if each["name"] == name
                    for ref in [each["valueFrom"]["configMapKeyRef"]]]
        values = [self.get("configmap", source).get("data", {}).get(key) for source, key in sources]
        return next(filter(None, reversed(values)), None) == "true"

    def tls(self, key: str) -> str:
        return base64.b64decode(self.get("secret", "quorate-tls")["data"][key]).decode()

    def add_pod(self, ordinal: int, status: Values, metrics_port: int = 9464) -> None:
        """A voter's pod with an outdated template."""
        labels = self.get("statefulset", "quorate")["spec"]["selector"]["matchLabels"] | {"controller-revision-hash": "old"}
        node = {"name": "quorate", "image": "quorate", "ports": [{"name": "metrics", "containerPort": metrics_port}]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"quorate-{ordinal}", "labels": labels},
               "spec": {"containers": [node]}}
        self.kubectl("create", "-f", "-", stdin=json.dumps(pod))
        self.patch("pod", f"quorate-{ordinal}", {"status": status})

    def replace_pods(self, allowed_disruptions: int, timeout: str) -> tuple[list[str], str]:
        """Runs the job's command with the chart's service account, and returns the remaining pods and the job's log."""
        if run("unshare", "-rm", "true")[0] != 0:
            raise Skip("unshare", "this user cannot make a mount namespace")
        for kind, status in (("statefulset", {"updateRevision": "new", "replicas": 0}),
                             ("pdb", {"disruptionsAllowed": allowed_disruptions, "currentHealthy": 1, "desiredHealthy": 2})):
            self.patch(kind, "quorate", {"status": status | {"observedGeneration": self.get(kind, "quorate")["metadata"]["generation"]}})
        account = self.api.folder / self.namespace
        account.mkdir(exist_ok=True)
        (account / "token").write_text(self.kubectl("create", "token", "quorate-replace-pods"))
        (account / "namespace").write_text(self.namespace)
        (account / "ca.crt").write_text((self.api.folder / "apiserver.crt").read_text())
        env = self.api.env | {"KUBERNETES_SERVICE_HOST": self.api.host, "KUBERNETES_SERVICE_PORT": str(self.api.base),
                              "QUORATE_FORMED_CONFIGMAP": "quorate-formed"}
        script = f'mount -t tmpfs none /var/run/ && mkdir -p {ACCOUNT} && cp "$0"/* {ACCOUNT} && exec "$@"'
        _, _, log = run("unshare", "-rm", "sh", "-c", script, str(account), self.api.binary, "cluster", "replace-pods", "quorate",
                        "--timeout", timeout, env=env)
        return self.kubectl("get", "pods", "-o", "name").replace("pod/", "").split(), log


def ready(api: Api) -> Values:
    return {"phase": "Running", "podIP": api.host, "podIPs": [{"ip": api.host}], "conditions": [{"type": "Ready", "status": "True"}]}


def check_rendered_chart_may_form_a_cluster_once(api: Api) -> None:
    release = Release(api, "quorate")
    own = {"tls": {"secret": "own"}, "keys": {"operatorSecret": "own"}}
    release.kubectl("apply", "-f", "-", stdin=template(own)[1])
    assert release.may_form()
    release.patch("configmap", "quorate-formed", {"data": {"form": "false"}})
    release.kubectl("apply", "-f", "-", stdin=template(own | {"image": {"tag": "next"}})[1])
    assert not release.may_form()


def check_only_an_unfinished_install_may_form_a_cluster(api: Api) -> None:
    release = Release(api, "forming")
    release.upgrade({"image": {"tag": "misspelled"}})
    release.upgrade({})
    assert release.may_form()
    release.patch("configmap", "quorate-formed", {"data": {"form": "false"}})
    release.upgrade({})
    assert not release.may_form()
    succeed("helm", "rollback", "quorate", "1", "--namespace", release.namespace, "--no-hooks", env=api.env)
    assert not release.may_form()


def check_release_of_the_first_chart_upgrades(api: Api) -> None:
    if run("git", "archive", f"--output={api.folder}/released.tar", RELEASED, str(CHART))[0] != 0:
        raise Skip("git-history", f"this clone lacks the commit {RELEASED}")
    succeed("tar", "-xf", f"{api.folder}/released.tar", "-C", str(api.folder))
    release = Release(api, "released")
    values = {"tls": {"names": ["quorate.example.com"]}, "voters": {"storage": "1.5Gi"}, "learners": {"south": {}}}
    release.upgrade(values, chart=api.folder / CHART)
    certificate = release.tls("tls.crt")
    release.upgrade({}, "--reuse-values")
    release.upgrade(values)
    assert release.tls("tls.crt") == certificate and not release.may_form()
    assert "lacks the name example.com" in release.refusal(values | {"tls": {"names": ["example.com"]}})
    succeed("helm", "rollback", "quorate", "1", "--namespace", release.namespace, "--no-hooks", env=api.env)
    assert not release.may_form()


def check_certificate_follows_its_names_and_can_be_switched(api: Api) -> None:
    release = Release(api, "tls")
    release.upgrade({})
    authority = release.tls("ca.crt")
    names = {"tls": {"names": ["quorate.example.com", "192.0.2.1"]}}
    release.upgrade(names)
    certificate = release.tls("tls.crt")
    (api.folder / "ca.pem").write_text(authority)
    succeed("openssl", "verify", "-x509_strict", "-CAfile", f"{api.folder}/ca.pem", "-verify_hostname", "quorate.example.com",
            "-verify_ip", "192.0.2.1", stdin=certificate)
    release.upgrade(names)
    assert (release.tls("ca.crt"), release.tls("tls.crt")) == (authority, certificate)

    own = {"tls": {"secret": "own"}}
    assert "would overwrite" in release.refusal({"tls": {"issuer": {"name": "own"}}})
    assert "would not trust" in release.refusal(own)
    both = authority + (api.folder / "apiserver.crt").read_text()
    release.kubectl("create", "secret", "generic", "own", f"--from-literal=ca.crt={both}")
    assert "would not trust" in release.refusal(own)
    release.patch("secret", "quorate-tls", {"stringData": {"ca.crt": both}})
    release.upgrade(own)
    assert release.tls("tls.crt") == certificate, "pods that are not yet replaced need their Secret"
    release.kubectl("delete", "secret", "quorate-tls", "quorate-tls-signer")
    release.upgrade(own)
    assert not release.get("secret", "quorate-tls")


def check_voters_and_volumes_can_be_resized(api: Api) -> None:
    release = Release(api, "sizes")
    release.upgrade({"voters": {"replicas": 5}})
    for ordinal in (3, 4):
        claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": f"data-quorate-{ordinal}"},
                 "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "20Gi"}}}}
        release.kubectl("create", "-f", "-", stdin=json.dumps(claim))
    down = {"conditions": [{"type": "Ready", "status": "False"}]}
    release.add_pod(4, down)
    assert "quorate-3 would lose its pod" in release.refusal({}), "a voter without a pod is not removed"
    release.kubectl("delete", "pvc", "data-quorate-3", "--wait=false")
    assert "quorate-4 would lose its pod" in release.refusal({}), "a voter that is down is not removed"
    release.kubectl("delete", "pvc", "data-quorate-4", "--wait=false")
    release.patch("pod", "quorate-4", {"status": ready(api)})
    assert "cluster remove" in release.refusal({})
    release.patch("pod", "quorate-4", {"status": down})
    release.upgrade({})
    release.upgrade({"voters": {"replicas": 5}})
    larger = {"voters": {"replicas": 5, "storage": "40Gi"}}
    assert "--cascade=orphan" in release.refusal(larger)
    release.kubectl("delete", "statefulset", "quorate")
    release.upgrade(larger)
    assert "of the old cluster still exists" in release.refusal(RESTORE)


def check_job_replaces_pods_that_never_started(api: Api) -> None:
    release = Release(api, "stopped")
    release.upgrade({})
    crashing = {"name": "quorate", "state": {"waiting": {"reason": "CrashLoopBackOff"}}}
    release.add_pod(0, {"phase": "Pending"})
    for ordinal in (1, 2):
        release.add_pod(ordinal, {"phase": "Running", "containerStatuses": [crashing]})
    left, log = release.replace_pods(0, "1s")
    assert not left and release.may_form(), log


def check_job_stops_no_voter_while_one_without_a_pod_is_down(api: Api) -> None:
    release = Release(api, "rollback")
    release.upgrade({"voters": {"replicas": 2}})
    peers = ",".join(api.address(20 + number) for number in range(3))

    def start(number: int) -> subprocess.Popen[bytes]:
        return api.start(api.binary, "serve", f"--data-dir={api.folder}/node-{number}", "--key=test", "--cluster-form",
                         f"--cluster-peers={peers}", f"--client-listen={api.address(10 + number)}",
                         f"--peer-listen={api.address(20 + number)}", f"--metrics-listen={api.address(30 + number)}")

    def has_three_voters() -> bool:
        code, status, _ = run(api.binary, "cluster", "status", "--check", "--json", "--key=test", f"--endpoint={api.address(10)}")
        return code == 0 and sum(member["voter"] for member in json.loads(status)["members"]) == 3

    nodes = [start(number) for number in range(3)]
    for number in range(2):
        release.add_pod(number, ready(api), api.base + 30 + number)
    eventually("the cluster has three voters", has_three_voters)
    nodes[2].terminate()
    nodes[2].wait()
    left, log = release.replace_pods(1, "12s")
    assert len(left) == 2 and "a voter is down" in log and not release.may_form(), log
    start(2)
    eventually("the third voter is back", has_three_voters)
    eventually("one pod is replaced", lambda: len(release.replace_pods(1, "12s")[0]) == 1)
