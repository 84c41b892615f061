"""Scenarios in which nodes and edges fail. All drivers go through each fault together, and leave the cluster healthy."""

import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import wraps
from pathlib import Path

from calls import ANN, SCHEMA, Store, next_updates
from contextual import two_hundred_contextual_relationships_all_count
from drivers import Driver, Failure, Handle, fn, raises
from harness import KEY, Cluster, Processes, call, free_ports, wait_for
from relay import Relay, lose_request

Scenario = Callable[[list[Store]], None]


def together[A, T](every: Sequence[A], step: Callable[[A], T]) -> list[T]:
    with ThreadPoolExecutor() as threads:
        return list(threads.map(step, every))


def with_each(scenario: Callable[[Store], None]) -> Scenario:
    """Makes a scenario for all drivers from one that each driver goes through alone."""

    def run(store: Store) -> None:
        try:
            scenario(store)
        except Exception as error:
            error.add_note(f"with the driver {store.driver.name}")
            raise

    @wraps(scenario)
    def run_all(stores: list[Store]) -> None:
        together(stores, run)

    return run_all


def work(client: Handle, name: str) -> None:
    """Three of each call, so that round robin reaches every node."""
    notes = [f"note:{name}{number}" for number in range(3)]
    for note in notes:
        client.grant(note, "viewer", "user:ann")
    assert all(client.check(note, "view", "user:ann") for note in notes)


def restart(cluster: Cluster, *numbers: int) -> None:
    for number in numbers:
        cluster.start(number)
    for number in cluster.numbers:
        cluster.await_ready(number)


def no_call_fails_when_the_leader_is_killed(stores: list[Store]) -> None:
    cluster = stores[0].cluster
    leader = wait_for("a leader", cluster.leader)[0]
    leader_first = [cluster.clients[(leader + step) % 3] for step in range(3)]

    def watch_at_the_leader(store: Store) -> tuple[Store, Handle]:
        start = store.client.grant("note:0", "viewer", "user:ann")["zookie"]
        changes = store.connect(*leader_first).watch(after=start)
        work(store.client, "before")
        next_updates(changes, 3)
        return store, changes

    def go_on(watching: tuple[Store, Handle]) -> None:
        store, changes = watching
        work(store.client, "after")
        assert next_updates(changes, 3) == [f"touch note:after{number}#viewer@user:ann" for number in range(3)]
        changes.close()
        if store.driver.is_package:
            assert store.connect(*leader_first).resume("user:ann")["ended"] == 0
            # A write that cannot be repeated gets past a dead node too.
            store.connect(*leader_first).call("DeleteStore", {"store": store.name})

    watching = together(stores, watch_at_the_leader)
    cluster.kill(leader)
    together(watching, go_on)
    restart(cluster, leader)


def no_call_fails_while_a_node_is_frozen(stores: list[Store]) -> None:
    cluster = stores[0].cluster
    follower = (wait_for("a leader", cluster.leader)[0] + 1) % 3
    clients = together(stores, lambda store: store.connect(timeout=30, wait_timeout=90))
    together(clients, lambda client: work(client, "before"))
    cluster.processes[follower].send_signal(signal.SIGSTOP)
    together(clients, lambda client: work(client, "frozen"))
    together(clients, lambda client: client.revoke("note:frozen0", "viewer", "user:ann"))
    cluster.processes[follower].send_signal(signal.SIGCONT)
    restart(cluster)
    # The attempts that waited at the frozen node have brought nothing back.
    assert not any(together(clients, lambda client: client.check("note:frozen0", "view", "user:ann")))


def a_node_that_failed_is_avoided(stores: list[Store]) -> None:
    def count_attempts(store: Store) -> None:
        with Relay(store.cluster.clients[0]) as relay:
            relay.script("CheckPermission", then=lose_request)
            client, start = store.connect(relay.port, *store.cluster.clients), time.monotonic()
            for _ in range(12):
                client.check(*ANN)
            assert 1 <= len(relay.calls) <= 1 + (time.monotonic() - start) / 10

    together(stores, count_attempts)


def an_outage_raises_and_the_client_recovers(stores: list[Store]) -> None:
    def is_refused(store: Store) -> None:
        with raises("Unavailable", effect="none"):
            store.client.check(*ANN, timeout=1)
        # A client that fails at once may know that it has sent nothing.
        with raises("Unavailable", **{"effect": "unknown"} if store.driver.has("waiting") else {}):
            store.client.grant("note:1", "owner", "user:bob", timeout=1)
        if store.driver.is_package:
            with raises("Unavailable", effect="none"):
                store.client.call("DeleteStore", {"store": "absent"}, timeout=1)

    cluster = stores[0].cluster
    together(stores, lambda store: store.client.grant("note:1", "viewer", "user:ann"))
    cluster.end()
    together(stores, is_refused)
    for number in cluster.numbers:
        cluster.start(number)
    assert all(together([store for store in stores if store.driver.has("waiting")], lambda store: store.client.check(*ANN)))
    restart(cluster)
    assert all(together(stores, lambda store: store.client.check(*ANN)))


def a_revocation_is_enforced_beside_an_edge(stores: list[Store]) -> None:
    cluster = stores[0].cluster
    ports = {store.name: free_ports(2) for store in stores}

    def revoke_beside_edges(store: Store) -> None:
        port, lenient_port = ports[store.name]
        with Processes(cluster.folder, f"edge-{store.name}") as edges, Relay(cluster.clients[0]) as relay:
            run = [cluster.binary, "edge", "run", "--permission=note#view", f"--store={store.name}", *cluster.connection_flags()]
            edges.spawn("strict", [*run, "--name=strict", f"--listen=127.0.0.1:{port}"])
            edges.spawn("lenient", [*run, "--name=lenient", f"--listen=127.0.0.1:{lenient_port}", "--max-staleness=1h"])
            wait_for(
                "the edges are ready", lambda: all(call(it, "GET", "/readyz", timeout=5)[0] == 200 for it in ports[store.name])
            )

            def answered_by_the_edge() -> Handle | None:
                client = store.connect(relay.port, edges=[f"localhost:{port}"], consistency="fast")
                relay.calls.clear()
                return client if client.check(*ANN) and client.check_many([ANN]) == [True] and not relay.calls else None

            store.client.grant("note:1", "viewer", "user:ann", wait=True)
            client = wait_for("the edge answers", answered_by_the_edge)
            with raises("InvalidRequest"):
                store.driver.connect(relay.port, edges=[f"localhost:{port}"])
            ban = [fn.touch("note:1", "banned", "user:ann")]
            assert client.check(*ANN, relationships=ban) is False and client.explain(*ANN)["allowed"] is True
            # An edge among the `endpoints` must not answer without the ban.
            with raises("QuorateError", reason="UNSUPPORTED"):
                store.connect(port, consistency="fast").check(*ANN, relationships=ban)
            # The edge holds another store than this one, so a node must answer.
            with raises("NotFound", reason="UNKNOWN_STORE"):
                client.with_store("absent").check(*ANN)

            edges.processes["strict"].send_signal(signal.SIGSTOP)
            assert store.client.revoke("note:1", "viewer", "user:ann")["unawaited_edges"] == ["lenient"]
            edges.processes["strict"].send_signal(signal.SIGCONT)
            assert client.check(*ANN) is False
            edges.kill("strict")
            assert client.check(*ANN, at_least=client.grant("note:1", "viewer", "user:ann")["zookie"]) is True

    together(stores, revoke_beside_edges)


def self_signed(certificate: Path, names: str = "DNS:localhost,IP:127.0.0.1") -> Path:
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    extensions = f"-addext subjectAltName={names} -addext basicConstraints=critical,CA:FALSE"
    files = ["-out", str(certificate), "-keyout", f"{certificate}.key"]
    subprocess.run([*request.split(), *extensions.split(), *files], check=True, capture_output=True)
    return certificate


def mutual_tls_works_and_an_unenforced_write_raises(stores: list[Store]) -> None:
    """These nodes may be an hour behind, so no write is enforced while one of them is down."""
    folder, binary = stores[0].cluster.folder / "tls", stores[0].cluster.binary
    folder.mkdir()
    certificate, stranger = self_signed(folder / "localhost.pem"), self_signed(folder / "stranger.pem")
    identity = {"QUORATE_CERTIFICATE": str(certificate), "QUORATE_CERTIFICATE_KEY": f"{certificate}.key"}
    flags = [f"--client-tls-ca={certificate}", "--max-staleness-ms=3600000"]
    with Cluster(folder, binary, flags=flags, certificate=certificate) as cluster:
        cluster.environment |= identity
        cluster.form()
        endpoints = ",".join(f"localhost:{port}" for port in cluster.clients)

        def connect(driver: Driver) -> Handle:
            ca = shutil.copy(stranger, folder / f"{driver.name}-ca.pem")
            variables = {"QUORATE_ENDPOINT": endpoints, "QUORATE_KEY": KEY, "QUORATE_CA": str(ca), **identity}
            distrustful = driver.from_env(variables)
            without_identity = driver.connect(*cluster.clients), driver.connect(*cluster.clients, ca=str(certificate))
            for refused in distrustful, *without_identity:
                with raises("Unavailable"):
                    refused.call("GetStore", {}, timeout=0.5)
            for refused in without_identity:
                refused.close()
            # A rotation of the files needs no new client.
            shutil.copy(certificate, ca)
            distrustful.create_store(driver.name, SCHEMA)
            client = driver.from_env({"QUORATE_STORE": driver.name})
            work(client, "")
            return client

        def unenforced_zookie(client: Handle) -> str | None:
            try:
                client.revoke("note:1", "viewer", "user:ann", timeout=2)
            except Failure as failure:
                # On a busy machine, so short a deadline can end before the write is stored.
                if failure.fields["type"] == "Unavailable":
                    return None
                assert (failure.fields["type"], failure.fields["effect"]) == ("NotEnforced", "stored"), failure
                return str(failure.fields["zookie"])
            raise AssertionError("the revocation has succeeded")

        def revoke(client: Handle) -> None:
            assert client.check(*ANN, at_least=wait_for("NotEnforced", lambda: unenforced_zookie(client))) is False

        clients = together([store.driver for store in stores], connect)
        cluster.kill((wait_for("a leader", cluster.leader)[0] + 1) % 3)
        together(clients, revoke)


# tests/proxies runs these too.
SCENARIOS = [
    with_each(two_hundred_contextual_relationships_all_count),
    a_node_that_failed_is_avoided,
    a_revocation_is_enforced_beside_an_edge,
    no_call_fails_while_a_node_is_frozen,
    no_call_fails_when_the_leader_is_killed,
    an_outage_raises_and_the_client_recovers,
    mutual_tls_works_and_an_unenforced_write_raises,
]
