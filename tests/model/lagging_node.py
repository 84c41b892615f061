"""A step of the model-based test for reads that name no consistency. They must be linearizable, so a node that lags must
wait for an acknowledged revocation instead of answering without it.
"""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress

import harness
from harness import KEY
from model import QUERIES, Model, Query, allowed_by, unqualified
from queries import ask_authzen, check_item, compare, evaluation, relationship_message
from schema import schema_text
from servers import TIMEOUT_SECONDS, Cluster, Json, Violation, request

VOTER, LEARNER = 0, 1
# A node that wrongly answers from its own state has done so after this time. A right answer does not depend on the time.
LAG_SECONDS = 0.5
HEADERS = {"Authorization": f"Bearer {KEY}"}


class LogRelay:
    """Forwards the connections to a node's peer port. While `is_open` is clear, it holds back what they bring."""

    def __init__(self, stack: ExitStack, target: int) -> None:
        self.target, self.is_open = target, threading.Event()
        self.is_open.set()
        self.listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self.relay, args=self.listener.accept()[:1], daemon=True).start()

    def relay(self, peer: socket.socket) -> None:
        with suppress(OSError), peer, socket.create_connection(("127.0.0.1", self.target)) as node:
            threading.Thread(target=self.copy, args=(node, peer), daemon=True).start()
            self.copy(peer, node)

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                self.is_open.wait()
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)


def call(port: int, path: str, body: Json) -> Json:
    status, [answer] = request(port, "POST", path, body, HEADERS)
    if status != 200:
        raise Violation(f"{path} failed", f"{status} {answer}")
    return answer


def write(port: int, operation: str, relationships: set[str]) -> str:
    updates = [{"operation": f"OPERATION_{operation}", "relationship": relationship_message(it)} for it in relationships]
    return str(call(port, "/v1/relationships/write", {"updates": updates})["writtenAt"]["token"])


def checks(port: int, consistency: Json = None) -> set[Query]:
    body = {"items": [check_item(*query) for query in QUERIES]} | ({"consistency": consistency} if consistency else {})
    pairs = zip(QUERIES, call(port, "/v1/permissions/checkbulk", body)["pairs"], strict=True)
    return {query for query, pair in pairs if pair["item"]["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION"}


def evaluations(port: int) -> set[Query]:
    answer = ask_authzen("lagging node", port, HEADERS, "evaluations", {"evaluations": [evaluation(*it) for it in QUERIES]})
    return {query for query, decided in zip(QUERIES, answer["evaluations"], strict=True) if decided["decision"]}


def form(nodes: harness.Cluster, relay: LogRelay) -> None:
    nodes.form([VOTER])
    nodes.start(LEARNER, f"--peer-advertise=127.0.0.1:{relay.port}")
    nodes.await_listening(LEARNER)
    nodes.command(LEARNER, "cluster", "join", "--learner", f"--peer=127.0.0.1:{nodes.peers[VOTER]}")
    nodes.await_ready(LEARNER)


def revoke_beside_lagging_node(cluster: Cluster, model: Model, name: str) -> None:
    """Copies the written relationships to a voter and a learner, and deletes them while the log does not reach the learner."""
    before, after = set(allowed_by(model.written, model.variant)), set(allowed_by(set(), model.variant))
    if before == after:
        return
    # However slow the machine is, the learner neither gives up nor finds its own state too old.
    flags = [f"--{limit}-ms={TIMEOUT_SECONDS * 1000}" for limit in ["max-staleness", "request-timeout"]]
    with ExitStack() as stack:
        nodes = stack.enter_context(harness.Cluster(cluster.folder / name, cluster.binary, 2, flags))
        nodes.environment |= cluster.mutant()
        relay = LogRelay(stack, nodes.peers[LEARNER])
        form(nodes, relay)
        voter, learner = nodes.gateways
        call(voter, "/v1/schema/write", {"schema": schema_text(model.variant)})
        granted = {"atLeastAsFresh": {"token": write(voter, "TOUCH", model.written)}}
        compare("checks at the learner", checks(learner, granted), before)
        compare("fully consistent checks at the learner", checks(learner, {"fullyConsistent": True}), before)

        pool = stack.enter_context(ThreadPoolExecutor())
        stack.callback(relay.is_open.set)
        relay.is_open.clear()
        write(voter, "DELETE", set(map(unqualified, model.written)))
        compare("the learner does not lag", checks(learner, {"minimizeLatency": True}), before)
        answers = [pool.submit(checks, learner), pool.submit(evaluations, learner)]
        wait(answers, LAG_SECONDS)
        relay.is_open.set()
        for answer in answers:
            compare("a read without a consistency is stale", answer.result(), after)
