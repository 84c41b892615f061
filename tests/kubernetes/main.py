"""Tests a cluster's life on Kubernetes (install, upgrade, rollback, recovery), by the steps of
docs/operate/kubernetes.md.

Usage: main.py FOLDER [PART...]
"""

import contextlib
import os
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from load import SCHEMA, Load
from release import SETTINGS, Release, eventually, provide_volumes, run, say, succeed

STATE = Path(sys.argv[1]) / "state"
VOTERS = ["quorate-0", "quorate-1", "quorate-2"]
BUCKET = {"AWS_ACCESS_KEY_ID": "tester", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_REGION": "us-east-1",
          "AWS_ENDPOINT_URL": "http://10.25.0.254:9000", "AWS_ALLOW_HTTP": "true"}
PLACE = "s3://backups/quorate"


def voter_ids(release: Release, pod: str) -> set[int]:
    """The ids of the voters, if the cluster has no problem."""
    return {member["node_id"] for member in (release.status(pod) or {"members": []})["members"] if member["voter"]}


def delete_nodes(release: Release) -> None:
    release.kubectl("delete", "statefulset", "--selector", "app.kubernetes.io/component=node", "--cascade=foreground")


def install(release: Release) -> None:
    """`helm install` alone; learners and edges; a recovery; and what nodes do when all volumes are lost."""
    release.change()
    assert len(voter_ids(release, "quorate-0")) == 3
    say("helm install gives a cluster without problems")
    release.must("quorate-0", "quorate schema write - && quorate relationship touch doc:1#viewer@user:ann", SCHEMA)

    release.lose_volumes(*VOTERS)
    eventually("all volumes are lost, and the nodes run again", lambda: all(
        release.within(pod, "quorate health --live").returncode == 0 for pod in VOTERS))
    assert "QUORATE_CLUSTER_FORM=false" in release.must("quorate-0", "env")
    # Much longer than forming has taken.
    time.sleep(15)
    assert not release.ready(), "empty nodes have formed a cluster"
    say("they wait for a restore")
    release.must("quorate-0", "quorate cluster init")
    eventually("they join one that an operator has made", lambda: len(voter_ids(release, "quorate-0")) == 3)
    release.must("quorate-0", "quorate schema write - && quorate relationship touch doc:1#viewer@user:ann", SCHEMA)

    lineage = release.healthy_status("quorate-0")["lineage"]
    recovery = {"claim": "data-quorate-0", "abandonCluster": lineage}
    refused = release.helm(generation=2, recover=recovery)
    assert "of the old cluster still exists" in refused.stderr, refused
    delete_nodes(release)
    edge = {"keySecret": "quorate-operator", "questions": ["doc#view"], "plaintext": True, "replicas": 1,
            "clientKeySecret": "quorate-operator"}
    release.change(learners={"south": {"replicas": 1}}, edges={"docs": edge})
    assert "CLUSTER_CLOSED" in release.must("quorate-g2-0", "quorate cluster status --json")
    assert not release.ready("edge"), "an edge follows a closed cluster"
    release.must("quorate-g2-0", "quorate cluster open")
    eventually("a recovered cluster has a learner and an edge", lambda: len(release.ready()) == 4 and release.ready("edge"))
    eventually("it has three voters and no problem", lambda: len(voter_ids(release, "quorate-g2-0")) == 3)
    assert release.healthy_status("quorate-g2-0")["lineage"] != lineage
    release.must("quorate-g2-south-0", "quorate permission check doc:1 view user:ann")
    for changes, why in (({"generation": 1, "recover": {}}, "was given up"), ({"voters": {"replicas": 1}}, "cluster remove"),
                         ({"recover": recovery | {"claim": "data-quorate-1"}}, "begins a new generation")):
        kept = dict(release.values)
        assert why in (refused := release.helm(**changes)).stderr, refused
        release.values = kept
    succeed("helm", "rollback", "quorate", "1", "--namespace", release.namespace, "--no-hooks")
    log = ("kubectl", "--namespace", release.namespace, "logs", "quorate-0", "--container", "generation")
    eventually("a rollback does not start the abandoned cluster", lambda: "has replaced this one" in run(*log).stdout)
    succeed("helm", "uninstall", "quorate", "--namespace", release.namespace)


def rendered(release: Release) -> None:
    """`helm template | kubectl apply`: an install, a change, and a recovery."""
    names = ",".join(f"{pod}.quorate-peers.{release.namespace}.svc" for pod in (*VOTERS, "quorate-g2-0", "quorate-g2-1", "quorate-g2-2"))
    succeed("deploy/make-certificates", str(STATE / "certificates"), f"nodes={names}")
    files = {"tls.crt": "node.pem", "tls.key": "node.key", "ca.crt": "nodes-ca.pem"}
    release.kubectl("create", "secret", "generic", "own-tls", *(f"--from-file={key}={STATE}/certificates/nodes/{file}"
                                                                for key, file in files.items()))
    release.kubectl("create", "secret", "generic", "own-key", "--from-literal=key=a-long-random-key")
    release.apply(tls={"secret": "own-tls"}, keys={"operatorSecret": "own-key"})
    assert len(voter_ids(release, "quorate-0")) == 3
    say("the rendered chart forms a cluster")
    release.must("quorate-0", "quorate schema write - && quorate relationship touch doc:1#viewer@user:ann", SCHEMA)

    before = release.ready()
    release.apply(pod={"labels": {"team": "a"}})
    assert len(release.ready()) == 3 and not release.ready().items() & before.items()
    assert "QUORATE_CLUSTER_FORM=false" in release.must("quorate-0", "env")
    say("applied again, it replaces all pods, and permits no second cluster")

    recovery = {"claim": "data-quorate-1", "abandonCluster": release.healthy_status("quorate-0")["lineage"]}
    delete_nodes(release)
    release.apply("--show-only", "templates/generation.yaml", generation=2, recover=recovery)
    release.apply(recover={})
    release.must("quorate-g2-2", "quorate permission check doc:1 view user:ann && quorate cluster open")
    say("it recovers a cluster")
    delete_nodes(release)


def rollback(release: Release) -> None:
    """Pods that never start; more voters, a rollback to fewer, a rollback of a setting; and fewer voters by the page's steps."""
    image = release.values["image"]
    failed = release.helm(voters={"replicas": 2}, image=image | {"tag": "misspelled", "pullPolicy": "Never"},
                          podReplacement={"image": "localhost/quorate:new", "timeout": "5s"})
    assert failed.returncode != 0 and len(release.pods()) == 2
    release.change(image=image, podReplacement={})
    say("pods that never started are replaced")
    release.change(voters={"replicas": 3})
    before = release.ready()
    command = ("helm", "rollback", "--namespace", release.namespace, "quorate")
    assert "check-voters" in (refused := run(*command, "2")).stderr and release.ready() == before, refused
    # Helm leaves the refused revision pending.
    succeed(*command, "3")
    say("a rollback to fewer voters is refused")

    assert release.helm(settings={"histroy": {"retain_ms": 1}}, podReplacement={"timeout": "20s"}).returncode != 0
    succeed(*command, "3")
    assert len(release.ready().items() & before.items()) == 2 and len(voter_ids(release, "quorate-0")) == 3
    say("a rollback takes a mistake back")

    members = release.healthy_status("quorate-0")["members"]
    last = next(member["node_id"] for member in members if member["peer_address"].startswith("quorate-2."))
    release.must("quorate-0", f"quorate cluster remove {last}")
    eventually("a removed voter is not ready", lambda: "quorate-2" not in release.ready())
    release.kubectl("delete", "pvc", "data-quorate-2", "--wait=false")
    release.change(voters={"replicas": 2}, settings=SETTINGS, podReplacement={})
    assert len(release.ready()) == 2
    succeed("helm", "uninstall", "quorate", "--namespace", release.namespace)


def upgrade_with_a_pod_killed(release: Release) -> None:
    before = release.ready()
    with ThreadPoolExecutor() as pool:
        upgrade = pool.submit(release.change, image={"repository": "localhost/quorate", "tag": "new"})
        eventually("the first pod is being replaced", lambda: release.ready() != before or upgrade.done())
        eventually("it is back", lambda: any(uid not in before.values() for uid in release.ready().values()) or upgrade.done())
        killed = next(name for name, uid in release.ready().items() if uid not in before.values())
        release.kubectl("delete", "pod", killed, "--grace-period=1", "--wait=false")
        say(f"{killed} is killed")
        upgrade.result()
    assert {pod["spec"]["containers"][0]["image"] for pod in release.pods().values()} == {"localhost/quorate:new"}
    release.must("quorate-0", "quorate cluster upgrade")


def make_a_typo(release: Release) -> None:
    before, settings = release.ready(), release.values["settings"]
    failed = release.helm(settings=settings | {"histroy": {"retain_ms": 1}}, podReplacement={"timeout": "30s"})
    assert failed.returncode != 0, "the typo was not noticed"
    assert len(release.ready().items() & before.items()) == 2, f"{before} became {release.ready()}"
    say("a typo has cost one pod")
    release.change(settings=settings, podReplacement={})
    assert len(release.ready().items() & before.items()) == 2 and len(release.ready()) == 3


def lose_a_volume(release: Release) -> None:
    before = voter_ids(release, "quorate-1")
    release.lose_volumes("quorate-0")
    eventually("a new voter has replaced the lost one", lambda: len(ids := voter_ids(release, "quorate-1")) == 3 and ids != before)


def kill_all_of_quorate() -> None:
    """This process sees only those of the test."""
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "comm").read_text().strip() == "quorate":
                os.kill(int(process.name), signal.SIGKILL)


def life(release: Release) -> None:
    """From an earlier release to a restore, under load."""
    (STATE / "s3/backups").mkdir(parents=True)
    subprocess.Popen(["rclone", "serve", "s3", str(STATE / "s3"), "--addr", "10.25.0.254:9000", "--auth-key", "tester,secret", "--quiet"])
    release.kubectl("create", "secret", "generic", "bucket", *(f"--from-literal={name}={value}" for name, value in BUCKET.items()))
    release.change(chart=str(STATE.parent / "released/deploy/helm"), image={"repository": "localhost/quorate", "tag": "released"})
    say("the earlier release runs, with its own chart")
    release.must("quorate-0", "quorate schema write -", SCHEMA)
    load = Load(release, STATE / "hosts")
    load.thread.start()

    def back_up(release: Release) -> None:
        release.change(backup={"to": PLACE, "envFromSecret": "bucket", "replicas": 1})
        listing = " ".join(f"{name}={value}" for name, value in BUCKET.items()) + f" quorate backup list {PLACE} --json"
        eventually("the bucket has a full backup", lambda: release.within("quorate-1", listing).stdout.strip())

    for step in (upgrade_with_a_pod_killed, back_up, make_a_typo, lose_a_volume):
        count = len(load.acknowledged)
        step(release)
        assert len(load.acknowledged) > count and not load.lost(), f"{step.__name__}: lost {load.lost()}"
        say(f"{step.__name__}: all {len(load.acknowledged)} acknowledged writes are there")

    # Neither the nodes nor the backup get the time to finish anything, or to start again.
    kill_all_of_quorate()
    for volume in (STATE / "volumes").iterdir():
        run("find", str(volume), "-mindepth", "1", "-delete")
    load.stop()
    delete_nodes(release)
    release.kubectl("delete", "pvc", "--all")
    say("all volumes are gone")
    release.change(generation=2, restore={"from": PLACE})
    assert "CLUSTER_CLOSED" in release.must("quorate-g2-0", "quorate cluster status --json")
    release.must("quorate-g2-0", "quorate cluster open")
    eventually("the restored cluster has three voters and no problem", lambda: len(voter_ids(release, "quorate-g2-0")) == 3)
    lost = load.lost()
    seconds = max(load.acknowledged.values()) - min(lost.values()) if lost else 0
    say(f"it lacks {len(lost)} of {len(load.acknowledged)} writes, those of the last {seconds:.1f} s")
    assert seconds <= 10


def passes(part: Callable[[Release], None]) -> bool:
    if sys.argv[2:] and part.__name__ not in sys.argv[2:]:
        return True
    threading.current_thread().name = part.__name__
    release = Release(part.__name__)
    try:
        part(release)
    except (AssertionError, TimeoutError, subprocess.TimeoutExpired):
        say(f"FAILED\n{traceback.format_exc()}{release.describe()}")
        return False
    say("ok")
    return True


def main() -> None:
    eventually("three machines are ready", lambda: run("kubectl", "get", "nodes").stdout.count(" Ready ") == 3, 600)
    provide_volumes(STATE)
    # These mostly wait. The last part kills all nodes and empties all volumes, so it runs alone.
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(passes, (install, rendered, rollback)))
    sys.exit(0 if passes(life) and all(results) else 1)


if __name__ == "__main__":
    main()
