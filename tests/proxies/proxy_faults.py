"""Scenarios that only a proxy makes possible. Like those of `faults`, each leaves the cluster healthy."""

import http.client
import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

from calls import ANN, SCHEMA, Store, next_updates
from faults import restart, together
from harness import KEY, Processes, wait_for
from proxy import ProxiedCluster, Proxy
from relay import Relay, lose_response

GRANT = "note:1#viewer@user:ann"
DENIED, OUTCOME_UNKNOWN = 3, 4


def cluster_of(store: Store) -> ProxiedCluster:
    assert isinstance(store.cluster, ProxiedCluster)
    return store.cluster


def run(store: Store, port: int, *words: str) -> subprocess.CompletedProcess[str]:
    command = [store.cluster.binary, *words, f"--endpoint=127.0.0.1:{port}", f"--key={KEY}", f"--store={store.name}"]
    return subprocess.run(command, env=store.cluster.environment, check=False, capture_output=True, text=True)


def check(store: Store, port: int) -> subprocess.CompletedProcess[str]:
    return run(store, port, "permission", "check", *ANN, "--consistency=full")


@contextmanager
def before_a_sidecar(cluster: ProxiedCluster) -> Iterator[tuple[int, Relay]]:
    """The port of another proxy, and its upstream, which can answer as the sidecar of a crashed node does."""
    with Relay(cluster.direct[0]) as sidecar, Proxy(cluster.folder, cluster.proxy.name) as proxy:
        proxy.start([sidecar.port] * 3, cluster.gateways)
        yield proxy.grpc, sidecar


def a_repeated_command_brings_no_access_back(stores: list[Store]) -> None:
    store, suspend = stores[0], ("subject", "suspend", "user:ann", "--reason=stolen")
    with before_a_sidecar(cluster_of(store)) as (port, sidecar):

        def race(method: str, grant: tuple[str, ...], revocation: tuple[str, ...]) -> None:
            sidecar.script(method, lose_response(partial(store.command, *revocation, "--await-enforced")))
            granted = run(store, port, *grant, "--timeout=60s")
            assert granted.returncode == 0 and len(sidecar.sent(method, "authorization")) > 1, granted
            assert check(store, port).returncode == DENIED, method

        race("WriteRelationships", ("relationship", "touch", GRANT), ("relationship", "delete", GRANT))
        store.command("relationship", "touch", GRANT)
        store.command(*suspend)
        race("Resume", ("subject", "resume", "user:ann"), suspend)


def a_command_whose_answers_are_lost_reports_an_unknown_outcome(stores: list[Store]) -> None:
    with before_a_sidecar(cluster_of(stores[0])) as (port, sidecar):
        sidecar.script("WriteRelationships", then=lose_response())
        granted = run(stores[0], port, "relationship", "touch", GRANT, "--timeout=3s")
        assert granted.returncode == OUTCOME_UNKNOWN and "nothing was written" not in granted.stderr, granted
        assert check(stores[0], port).returncode == 0


def a_watch_resumes_after_resets_and_error_pages(stores: list[Store]) -> None:
    cluster = cluster_of(stores[0])
    port = cluster.proxy.grpc
    watches = together(stores, lambda store: store.connect(port).watch(after=store.client.write_schema(SCHEMA)["zookie"]))
    with Processes(cluster.folder, "command") as command, ThreadPoolExecutor() as threads:
        command.spawn("watch", [cluster.binary, "watch", "--existing", f"--store={stores[0].name}", *cluster.connection_flags()])
        together(stores, lambda store: store.command("relationship", "touch", GRANT))
        together(watches, lambda watch: next_updates(watch, 1))
        command.await_output("watch", GRANT)
        updates = [threads.submit(next_updates, watch, 1) for watch in watches]
        cluster.end()
        refused = run(stores[0], port, "relationship", "touch", GRANT, "--timeout=2s")
        restart(cluster, *cluster.numbers)
        together(stores, lambda store: store.command("relationship", "touch", "note:2#viewer@user:ann"))
        assert [it.result() for it in updates] == [["touch note:2#viewer@user:ann"]] * len(stores)
        command.await_output("watch", "note:2")
        assert refused.returncode == OUTCOME_UNKNOWN and "client address" not in refused.stderr, refused


def a_write_without_a_key_passes_the_proxy_of_a_dead_node(stores: list[Store]) -> None:
    cluster = cluster_of(stores[0])
    follower = (wait_for("a leader", cluster.leader)[0] + 1) % 3
    with Proxy(cluster.folder, cluster.proxy.name) as sidecar:
        sidecar.start([cluster.direct[follower]] * 3, cluster.gateways)
        cluster.kill(follower)
        endpoints = f"--endpoint=127.0.0.1:{sidecar.grpc},127.0.0.1:{cluster.proxy.grpc}"
        delete = [cluster.binary, "store", "delete", stores[0].name, "--yes", endpoints, f"--key={KEY}"]
        subprocess.run(delete, env=cluster.environment, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
    restart(cluster, follower)


def a_long_error_passes(stores: list[Store]) -> None:
    store = stores[0]
    create = ("relationship", "create", f"note:{'|' * 1024}#viewer@user:{'Z' * 1024}")
    store.command(*create)
    for _ in store.cluster.numbers:
        refused = run(store, store.cluster.clients[0], *create)
        assert "ATTEMPT_TO_RECREATE_RELATIONSHIP" in refused.stderr, refused.stderr


def a_rolling_restart_fails_no_call(stores: list[Store]) -> None:
    """Neither Envoy nor the command repeats a check here."""
    store, cluster = stores[0], cluster_of(stores[0])
    store.command("relationship", "touch", GRANT)
    with Proxy(cluster.folder, cluster.proxy.name) as proxy, ThreadPoolExecutor() as threads:
        proxy.start(cluster.direct, cluster.gateways, has_retries=False)

        def replace(number: int) -> None:
            cluster.processes[number].terminate()
            wait_for("the node is not ready", lambda: cluster.figures(number).get("quorate_ready") == 0, 10)
            assert check(store, cluster.direct[number]).returncode == 0
            assert cluster.processes[number].wait(60) == 0
            restart(cluster, number)

        for number in cluster.numbers:
            replaced = threads.submit(replace, number)
            while not replaced.done():
                checked = check(store, proxy.grpc)
                assert checked.returncode == 0, checked
            replaced.result()


def a_broken_list_does_not_look_complete(stores: list[Store]) -> None:
    store, cluster, count = stores[0], cluster_of(stores[0]), 10_000
    bans = cluster.folder / "bans.txt"
    bans.write_text("".join(f"note:1#banned@user:{number:0400}\n" for number in range(count)))
    store.command("relationship", "import", str(bans))
    request = json.dumps({"consistency": {"fullyConsistent": True}, "relationshipFilter": {"resourceType": "note"}})
    headers = {"authorization": f"Bearer {KEY}", "quorate-store": store.name}

    def ends_with_an_error() -> bool:
        with closing(http.client.HTTPConnection("127.0.0.1", cluster.proxy.http, timeout=60)) as proxy:
            proxy.request("POST", "/v1/relationships/read", request, headers)
            response = proxy.getresponse()
            assert response.status == 200
            cluster.end()
            restart(cluster, *cluster.numbers)
            try:
                received = len(response.read().splitlines())
            except http.client.IncompleteRead, ConnectionError:
                return True
        assert received == count, f"no error after {received} of {count} bans"
        return False  # the whole list had reached the sockets' buffers before the crash

    wait_for("a crash in the middle of a list", ends_with_an_error)


SCENARIOS = [
    a_long_error_passes,
    a_write_without_a_key_passes_the_proxy_of_a_dead_node,
    a_repeated_command_brings_no_access_back,
    a_command_whose_answers_are_lost_reports_an_unknown_outcome,
    a_watch_resumes_after_resets_and_error_pages,
    a_rolling_restart_fails_no_call,
]
OVER_HTTP = [a_broken_list_does_not_look_complete]
