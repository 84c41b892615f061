"""Tests the scripts and the container configuration in deploy/ on three local nodes: certificates, API keys, forming
the cluster, health probes, and replacing certificates while a node runs.
"""

import os
import shutil
import signal
import socket
import ssl
import tempfile
from pathlib import Path

import deploy_files
from harness import Processes, call, wait_for
from tools import Skip, need, run, succeed

HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")


class Cluster(Processes):
    """Three nodes at the same ports of three addresses, in a folder of their own."""

    def __init__(self, binary, base, folder):
        super().__init__(folder, "node")
        self.binary = binary
        self.client, self.peer, self.gateway = base, base + 1, base + 2
        self.environments = {}
        self.probe = deploy_files.probe_of_image()
        path = f"{folder}/bin:{os.environ['PATH']}"
        (folder / "bin").mkdir()
        (folder / "bin/quorate").symlink_to(binary)
        (folder / "keys").mkdir()
        self.certify()
        scopes = ("--scope", "read,admin", "--append-to", f"{folder}/keys/keys.toml")
        key = succeed(binary, "key", "create", "operator", *scopes).strip()
        ports = {"CLIENT_PORT": str(self.client), "PEER_PORT": str(self.peer), "PATIENCE": "20"}
        self.env = self.environment | ports
        self.env |= {"PATH": path, "QUORATE_KEY": key, "QUORATE_CA": f"{folder}/certificates/nodes-ca.pem"}

    def certify(self):
        names = [f"node-{number}={host}" for number, host in enumerate(HOSTS)]
        succeed("deploy/make-certificates", f"{self.folder}/certificates", *names)

    def data(self, number):
        return self.folder / f"data-{number}"

    def start(self, number):
        text = Path("deploy/compose/quorate.toml").read_text()
        text = text.replace("/var/lib/quorate", str(self.data(number))).replace("/etc/quorate/keys", f"{self.folder}/keys")
        text = text.replace("/etc/quorate/tls", f"{self.folder}/certificates/node-{number}")
        assert "/etc/" not in text and "/var/" not in text, text
        config = self.folder / f"node-{number}.toml"
        config.write_text(text)
        host = HOSTS[number]
        region = "north" if number < 2 else "south"
        env = self.env | {"QUORATE_CONFIG": str(config), "QUORATE_NODE_REGION": region}
        for role, port in (("CLIENT", self.client), ("PEER", self.peer), ("GATEWAY", self.gateway), ("METRICS", 0)):
            env[f"QUORATE_{role}_LISTEN"] = f"{host}:{port}"
        self.environments[number] = env
        self.spawn(number, [self.binary, "serve"], env=env)

    def stop_cleanly(self, number):
        code = self.stop(number)
        assert code == 0, f"node {number} ended with {code}"

    def form(self):
        return run("deploy/form-cluster", HOSTS[0], HOSTS[1], "--learners", HOSTS[2], "--home", "north", env=self.env)

    def form_by_ports(self):
        """With the ports in each node's name, and wrong ones in the environment."""
        first, second, learner = (f"{host}:{self.client}:{self.peer}" for host in HOSTS)
        env = self.env | {"CLIENT_PORT": "1", "PEER_PORT": "1"}
        return run("deploy/form-cluster", first, second, "--learners", learner, "--home", "north", env=env)

    def get(self, number, path):
        """The status of a request to the gateway, its certificate verified."""
        trust = ssl.create_default_context(cafile=self.env["QUORATE_CA"])
        return call(self.gateway, "GET", path, tls=trust, host=HOSTS[number])[0]

    def health(self, number, *more):
        """The exit code of the image's health check, where the node runs."""
        return run(self.binary, *self.probe, *more, env=self.environments[number])[0]

    def certificate(self, number):
        """What the node shows now, in DER."""
        anything = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anything.check_hostname, anything.verify_mode = False, ssl.CERT_NONE
        with socket.create_connection((HOSTS[number], self.gateway), timeout=5) as plain:
            with anything.wrap_socket(plain) as secure:
                return secure.getpeercert(binary_form=True)


def check_live(binary, base):
    """The steps of docs/operate/deploying.md, but for the engine."""
    with tempfile.TemporaryDirectory() as folder, Cluster(binary, base, Path(folder)) as cluster:
        steps(cluster)


def check_form_cluster_stops_as_the_first_process(binary: str, base: int) -> None:
    """As in a container, where the first process ignores the signals that it does not trap."""
    unshare = ["unshare", "--pid", "--fork", "--kill-child"]
    need("unshare")
    if run(*unshare, "true")[0] != 0:
        raise Skip("unshare", "this user cannot create a PID namespace")
    with tempfile.TemporaryDirectory() as folder, Cluster(binary, base, Path(folder)) as cluster:
        code, _, err = run(*unshare, "deploy/form-cluster", HOSTS[0], env=cluster.env | {"PATIENCE": "0"})
        assert code == 1 and "gave up waiting" in err, f"{code}: {err}"
        cluster.spawn("form", [*unshare, "deploy/form-cluster", HOSTS[0]], env=cluster.env | {"PATIENCE": "3600"})
        cluster.await_output("form", "waiting up to")
        parent = cluster.processes["form"]
        os.kill(int(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text()), signal.SIGTERM)
        assert parent.wait(30) == 128 + signal.SIGTERM


def says_why_it_waits(cluster: Cluster, name: str, host: str, variables: dict[str, str], cause: str) -> None:
    """form-cluster names the cause long before it gives up, and again when it does."""
    cluster.spawn(name, ["deploy/form-cluster", host], env=cluster.env | variables | {"PATIENCE": "3600"})
    cluster.await_output(name, cause)
    cluster.stop(name)
    code, _, err = run("deploy/form-cluster", host, env=cluster.env | variables | {"PATIENCE": "0"})
    assert code == 1 and f"gave up waiting for {host}" in err and cause in err, err
    assert '{"error"' not in err, f"the error is raw JSON: {err}"


def steps(cluster):
    for number in range(3):
        cluster.start(number)
    for number in range(3):
        wait_for("a node that waits is alive", lambda: cluster.get(number, "/openapi.json") == 200)
        assert cluster.get(number, "/healthz") == 503, "a node that waits is not ready"
        codes = (cluster.health(number), cluster.health(number, "--live"))
        assert codes == (1, 0), f"a node that waits lives and is not ready: {codes}"

    says_why_it_waits(cluster, "wrong-key", HOSTS[0], {"QUORATE_KEY": "mistyped"}, "key")
    says_why_it_waits(cluster, "no-node", "127.0.0.4", {}, "refused")
    code, out, err = cluster.form()
    assert code == 0 and "formed" in out and " learner   no " in out, out + err
    assert "home region north" in out and " south " in out, out + err
    for number in range(3):
        wait_for("a member is ready", lambda: cluster.get(number, "/healthz") == 200)
        assert cluster.health(number) == 0, "the health check of the image says otherwise"
    outside = ("health", "--endpoint", f"https://{HOSTS[0]}:{cluster.client}")
    assert run(cluster.binary, *outside, env=cluster.env)[0] == 0, "its certificate is good"
    assert run(cluster.binary, *outside, env=cluster.env | {"QUORATE_CA": "/etc/ssl/certs/ca-certificates.crt"})[0] == 2
    for form in (cluster.form, cluster.form_by_ports):
        code, out, err = form()
        assert code == 0 and "formed" not in out, f"forming again: {out}{err}"

    # A node whose disk was emptied must not come in beside its former self.
    cluster.stop_cleanly(2)
    assert cluster.health(2) == cluster.health(2, "--live") == 2, "a node that is down"
    shutil.rmtree(cluster.data(2))
    cluster.start(2)
    for form in (cluster.form, cluster.form_by_ports):
        code, out, err = form()
        assert code == 1 and "has lost its data" in err, out + err

    before = cluster.certificate(0)
    cluster.certify()
    cluster.processes[0].send_signal(signal.SIGHUP)
    written = ssl.PEM_cert_to_DER_cert((cluster.folder / "certificates/node-0/node.pem").read_text())
    assert before != written
    wait_for("the new certificate is shown", lambda: cluster.certificate(0) == written, seconds=10)
    # The others have new files as well, and take them up by themselves; what is open stays open meanwhile.
    for number in range(3):
        cluster.stop_cleanly(number)
