"""Tests the example connection code in docs/examples while nodes freeze and crash.

Usage: failover.py PATH-TO-QUORATE LANGUAGE=COMMAND...

Each COMMAND is a driver. It gets the arguments ENDPOINTS KEY STORE CA, and answers each line `grant ID`, `revoke ID` or `check ID`
with one line: `done`, `allowed`, `denied`, or `error CODE MESSAGE`. The drivers run at the same time, against one cluster.
"""

import select
import shlex
import signal
import socket
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import grpc
from harness import KEY, Cluster, Processes, end_on_signals, scratch_folder, wait_for

BINARY = sys.argv[1]
COMMANDS = dict(argument.split("=", 1) for argument in sys.argv[2:])
STORE = "acme"
# The time that the connection files give each attempt.
ATTEMPT_SECONDS = 2


class Driver:
    def __init__(self, language: str, process: subprocess.Popen[bytes]) -> None:
        self.language, self.process = language, process

    def expect(self, verb: str, report: object, expected: str) -> float:
        """Returns the seconds that the call took."""
        assert self.process.stdin and self.process.stdout
        start = time.monotonic()
        self.process.stdin.write(f"{verb} {self.language}-{report}\n".encode())
        answer = self.process.stdout.readline().decode()
        assert answer.startswith(expected), f"{self.language}: {verb} {report}: {answer!r}, not {expected!r}"
        return time.monotonic() - start

    def grant_and_revoke(self, report: str) -> None:
        # Three of each, so that round robin reaches every node.
        for number in range(3):
            self.expect("grant", f"{report}{number}", "done")
        for number in range(3):
            self.expect("check", f"{report}{number}", "allowed")
        self.expect("revoke", f"{report}0", "done")
        self.expect("check", f"{report}0", "denied")


@contextmanager
def drivers(folder: Path, endpoints: str | dict[str, str], ca: str = "") -> Iterator[list[Driver]]:
    """`endpoints` are the same for all drivers, or given by language."""
    with Processes(folder, "driver") as started:
        for language, command in COMMANDS.items():
            arguments = [*shlex.split(command), endpoints if isinstance(endpoints, str) else endpoints[language], KEY, STORE, ca]
            started.spawn(language, arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        yield [Driver(language, started.processes[language]) for language in COMMANDS]


def together(every: list[Driver], step: Callable[[Driver], object]) -> None:
    with ThreadPoolExecutor() as threads:
        list(threads.map(step, every))


def form_with_store(cluster: Cluster) -> None:
    """Only STORE has a schema, so a call that reaches another store fails."""
    cluster.form()
    schema = cluster.folder / "schema.zed"
    schema.write_text("definition person {}\ndefinition report { relation reader: person }")
    cluster.command(0, "store", "create", STORE)
    cluster.command(0, "schema", "write", str(schema), "--store", STORE)


def no_call_fails_while_a_follower_is_frozen_or_after_the_leader_is_killed(folder: Path) -> None:
    def stops_using_the_frozen_node(driver: Driver) -> None:
        wait_for(
            f"{driver.language} makes six checks in a row without a retry",
            lambda: all(driver.expect("check", "frozen1", "allowed") < ATTEMPT_SECONDS for _ in range(6)),
        )

    with Cluster(folder, BINARY) as cluster:
        form_with_store(cluster)
        with drivers(folder, ",".join(f"127.0.0.1:{port}" for port in cluster.clients)) as every:
            together(every, lambda driver: driver.grant_and_revoke("healthy"))
            follower = (wait_for("a leader", cluster.leader)[0] + 1) % 3
            cluster.processes[follower].send_signal(signal.SIGSTOP)
            together(every, lambda driver: driver.grant_and_revoke("frozen"))
            together(every, stops_using_the_frozen_node)
            cluster.processes[follower].send_signal(signal.SIGCONT)
            cluster.await_ready(follower)
            cluster.kill(wait_for("a leader", cluster.leader)[0])
            # The attempts that waited at the frozen node have brought nothing back.
            together(every, lambda driver: driver.expect("check", "frozen0", "denied"))
            together(every, lambda driver: driver.grant_and_revoke("killed"))


def retries_keep_their_key_and_a_revocation_that_is_not_enforced_is_an_error(folder: Path) -> None:
    """A real node cannot be made to lose exactly one response, so this server follows a script."""
    script: list[grpc.StatusCode | None] = []
    seen: list[dict[str, str]] = []

    def answer(_: bytes, context: grpc.ServicerContext) -> bytes:
        seen.append(dict(context.invocation_metadata()))
        if code := script.pop(0):
            context.abort(code, "as scripted")
        return b""

    methods = {name: grpc.unary_unary_rpc_method_handler(answer) for name in ("WriteRelationships", "CheckPermission")}
    server = grpc.server(ThreadPoolExecutor(), [grpc.method_handlers_generic_handler("authzed.api.v1.PermissionsService", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        with drivers(folder, f"127.0.0.1:{port}") as every:
            for driver in every:
                seen.clear()
                script[:] = [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, None]
                driver.expect("grant", 1, "done")
                script[:] = [grpc.StatusCode.FAILED_PRECONDITION, None]
                driver.expect("revoke", 1, "error 9 ")
                *grant, revocation = [metadata["quorate-idempotency-key"] for metadata in seen]
                assert len(grant) == 3 and len(set(grant)) == 1 and revocation not in grant, (driver.language, seen)
                assert str(uuid.UUID(revocation, version=4)) == revocation, driver.language
                assert [metadata.get("quorate-await") for metadata in seen] == [None, None, None, "required"], driver.language
                # A check needs no key. The files for Go and Java send one.
                if driver.language in ("python", "node"):
                    script[:] = [None]
                    driver.expect("check", 1, "denied")
                    assert "quorate-idempotency-key" not in seen[-1], driver.language
    finally:
        server.stop(None).wait()


def attempts_to_connect_stay_frequent_during_an_outage(folder: Path) -> None:
    """The last attempt is due after 11 seconds. With gRPC's own backoff, it would come after more than three minutes."""

    def refuse_attempts(driver: Driver) -> None:
        assert driver.process.stdin
        # Each of these calls retries for 20 seconds.
        driver.process.stdin.write(b"check outage\n" * 4)
        port, end = ports[driver.language], time.monotonic() + 80
        for attempt in range(12):
            assert select.select([port], [], [], max(0, end - time.monotonic()))[0], f"{driver.language}: {attempt} attempts"
            port.accept()[0].close()

    with ExitStack() as stack:
        ports = {language: stack.enter_context(socket.create_server(("127.0.0.1", 0))) for language in COMMANDS}
        endpoints = {language: f"127.0.0.1:{port.getsockname()[1]}" for language, port in ports.items()}
        together(stack.enter_context(drivers(folder, endpoints)), refuse_attempts)


def a_connection_with_a_ca_uses_tls(folder: Path) -> None:
    certificate = folder / "localhost.pem"
    request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost"
    extensions = "-addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
    files = ["-out", str(certificate), "-keyout", f"{certificate}.key"]
    subprocess.run([*request.split(), *extensions.split(), *files], check=True, capture_output=True)
    with Cluster(folder, BINARY, 1, certificate=certificate) as cluster:
        form_with_store(cluster)
        with drivers(folder, f"localhost:{cluster.clients[0]}", str(certificate)) as every:
            together(every, lambda driver: driver.grant_and_revoke("encrypted"))


end_on_signals()
TESTS = [
    no_call_fails_while_a_follower_is_frozen_or_after_the_leader_is_killed,
    attempts_to_connect_stay_frequent_during_an_outage,
    a_connection_with_a_ca_uses_tls,
    retries_keep_their_key_and_a_revocation_that_is_not_enforced_is_an_error,
]
for test in TESTS:
    with scratch_folder(BINARY) as scratch:
        test(scratch)
    print(f"failover: {test.__name__} ... ok", flush=True)
print(f"failover: {len(TESTS) * len(COMMANDS)} passed, 0 failed")
