"""Tests one Quorate cluster that spans several Helm releases, one per region: checks the rendered manifests, and starts
local nodes from them.
"""

import json
import os
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import kubernetes_validate
from chart import CLIENT, Objects, Values, render, template
from harness import wait_for
from tools import run, succeed

# The release in the east has no listed pod.
REGIONS = ("north", "south", "west", "east")
HOSTS = {f"quorate-0.{region}.example.com": f"127.0.0.{number}" for number, region in enumerate(REGIONS, 1)}
PEERS = list(HOSTS)[:3]


def values(region: str, **changes: object) -> Values:
    return {"multiCluster": {"domain": f"{region}.example.com", "peers": PEERS, "peerCidrs": ["10.0.0.0/8"]} | changes,
            "voters": {"replicas": 1, "region": region}, "tls": {"secret": "tls"}, "keys": {"operatorSecret": "key"}}


def container(objects: Objects, kind: str, part_of_name: str) -> Any:
    (found,) = (each for (its_kind, name), each in objects.items() if its_kind == kind and part_of_name in name)
    return found["spec"]["template"]["spec"]["containers"][0]


def check_releases_know_the_other_kubernetes_clusters(*_: object) -> None:
    more = {"tls": {"issuer": {"name": "shared"}}, "edges": {"docs": CLIENT | {"plaintext": True}}}
    objects = render(values("south") | more)
    assert "*.south.example.com" in objects.pop(("Certificate", "quorate"))["spec"]["dnsNames"]
    for each in objects.values():
        kubernetes_validate.validate(each, "1.37", strict=True)
    assert {"ipBlock": {"cidr": "10.0.0.0/8"}} in objects["NetworkPolicy", "quorate"]["spec"]["ingress"][1]["from"]
    (edge,) = (kind for kind, name in objects if name == "quorate-edge-docs" and kind in ("Deployment", "StatefulSet"))
    endpoints = ",".join(f"https://{PEERS[at]}:50051" for at in (1, 0, 2))
    assert {"name": "QUORATE_ENDPOINT", "value": endpoints} in container(objects, edge, "edge-docs")["env"]
    assert "host=$pod.south.example.com" in container(objects, "Job", "check-voters")["command"][2]
    for region, voters in (("south", "1"), ("east", "0")):
        assert container(render(values(region)), "Job", "replace-pods")["args"][-2:] == ["--voters", voters]


def check_releases_that_could_not_form_one_cluster_are_refused(*_: object) -> None:
    for wrong, words in (
        (values("north", domain=""), "needs multiCluster.domain"),
        (values("north", peerCidrs=[]), "set multiCluster.peerCidrs"),
        (values("north", peers=[*PEERS, "quorate-1.north.example.com"]), "lists quorate-1.north.example.com"),
        (values("north") | {"generation": 2}, "are quorate-g2-0.north.example.com"),
        (values("north", peers=[f"{PEERS[0]}:50151"]), "schema"),
        (values("north", peers=PEERS * 2), "schema"),
        (values("north") | {"tls": {}}, "the same CA and keys"),
        (values("north") | {"keys": {}}, "the same CA and keys"),
    ):
        assert words in template(wrong)[2], wrong


def start(binary: str, base: int, home: Path, region: str) -> subprocess.Popen[bytes]:
    """Starts the pod of a region as it is rendered, with a loopback address for each name, and free ports."""
    objects = render(values(region))
    own = HOSTS[f"quorate-0.{region}.example.com"]
    names = {"$(POD_NAME)": "quorate-0", **HOSTS, "0.0.0.0": own, "/var/lib/quorate": f"{home}/{region}-data",
             "/etc/quorate/configuration/": f"{home}/{region}-", "/etc/quorate/tls/tls.crt": f"{home}/{region}/node.pem",
             "/etc/quorate/tls/tls.key": f"{home}/{region}/node.key", "/etc/quorate/tls/ca.crt": f"{home}/nodes-ca.pem",
             ":9464": ":0", **{f":{port}": f":{base + at}" for at, port in enumerate((50051, 50151, 8443))}}

    def here(text: str) -> str:
        for name, local in names.items():
            text = text.replace(name, local)
        return text

    pod = objects["StatefulSet", "quorate"]["spec"]["template"]
    (home / f"{region}-quorate.toml").write_text(here(pod["metadata"]["annotations"]["configuration"]))
    node = pod["spec"]["containers"][0]
    env = {each["name"]: here(each["value"]) for each in node["env"] if "value" in each}
    env |= objects["ConfigMap", "quorate-may-form"]["data"] | {"QUORATE_KEYS": "operator", "PATH": os.environ["PATH"]}
    with open(home / f"{region}.log", "w") as log:
        return subprocess.Popen([binary, *node["args"]], env=env, stdout=log, stderr=log)


def check_releases_form_one_cluster(binary: str, base: int) -> None:
    with tempfile.TemporaryDirectory() as folder:
        home, nodes = Path(folder), []
        succeed("deploy/make-certificates", folder, *(f"{region}={host}" for region, host in zip(REGIONS, HOSTS.values(), strict=True)))

        def at(host: str, *words: str) -> tuple[int, str, str]:
            return run(binary, *words, f"--endpoint=https://{host}:{base}", f"--ca={home}/nodes-ca.pem", "--key=operator")

        def members() -> set[tuple[str, bool]]:
            code, out, _ = at("127.0.0.4", "cluster", "status", "--json")
            return {(each["region"], each["voter"]) for each in json.loads(out)["members"]} if code == 0 else set()

        try:
            for region in REGIONS:
                nodes.append(start(binary, base, home, region))
            wait_for("three voters and a learner", lambda: members() == {(region, region != "east") for region in REGIONS}, 90, 0.5)
            nodes[0].kill()
            wait_for("a write without the north", lambda: at("127.0.0.4", "floor", "set", "doc=1s")[0] == 0, 60, 0.5)
        except TimeoutError as why:
            logs = "\n".join(path.read_text()[-1500:] for path in sorted(home.glob("*.log")))
            raise AssertionError(f"{why}: {members()}\n{logs}") from why
        finally:
            for node in nodes:
                node.kill()
                node.wait()
