"""Tests SpiceDB's and OpenFGA's own clients behind the HAProxy of docs/develop/clients.md, and the keys of from-openfga.md.

Usage: plain_clients.py PATH-TO-QUORATE go=COMMAND java=COMMAND

Each COMMAND gets the arguments CA KEY OPENFGA-STORE-ID, and then one of:
- `check API@ADDRESS...`: a client for each target, whose API is spicedb or openfga, checks twice a second. Each check prints
  `client NUMBER true`, or `false` after an error.
- `grant ADDRESS`: one write with OpenFGA's SDK, which makes user:tom a viewer of document:plan.
"""

import csv
import re
import shlex
import socket
import ssl
import sys
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

from failures import await_not_ready
from faults import self_signed
from harness import KEY, PartitionedCluster, Processes, end_on_signals, free_ports, scratch_folder, wait_for

HERE = Path(__file__).parent
DOCS = HERE.parents[1] / "docs"
# The intervals of the health checks. HAProxy gives a node up after three failures, so the late balancer notices ten seconds later.
BALANCERS = {"manual": "inter 1s", "late": "inter 5s"}
APIS = ("spicedb", "openfga")
TOM = ("document:plan", "viewer", "user:tom")


def haproxy_configuration(cluster: PartitionedCluster, ports: dict[tuple[str, str], int], statistics: int) -> str:
    """The manual's section `listen`, once for each balancer and API."""
    defaults, listen = (DOCS / "develop/clients.md").read_text().partition("```\ndefaults")[2].split("```")[0].split("listen quorate")
    text = f"global\n    stats socket ipv4@127.0.0.1:{statistics}\ndefaults{defaults}"
    for (balancer, api), port in ports.items():
        section = listen.replace("bind :8443", f"bind 127.0.0.1:{port}").replace("inter 1s", BALANCERS[balancer])
        for number, gateway in enumerate(cluster.gateways):
            documented = f"node-{number + 1}.internal:8443"
            if api == "spicedb":
                # The port for gRPC has no /readyz.
                section = section.replace(f"{documented}\n", f"{documented} no-check track {balancer}-openfga/node-{number + 1}\n")
            section = section.replace(documented, f"127.0.0.1:{gateway if api == 'openfga' else cluster.clients[number]}")
        text += f"listen {balancer}-{api}{section}"
    assert ".internal" not in text, text
    return text.replace("/etc/quorate/nodes-ca.pem", str(cluster.certificate))


def server_states(statistics: int, name: str = "node-") -> set[str]:
    """Of HAProxy's servers with this name, such as UP, DOWN, or `UP 1/3` for a server that is not yet trusted."""
    with suppress(OSError), socket.create_connection(("127.0.0.1", statistics)) as haproxy, haproxy.makefile() as answer:
        haproxy.sendall(b"show stat\n")
        return {row["status"] for row in csv.DictReader(answer) if row["svname"].startswith(name)}
    return set()


def running_clients_leave_a_node_that_is_cut_off(cluster: PartitionedCluster, commands: dict[str, list[str]]) -> None:
    ports = {(balancer, api): free_ports(1)[0] for balancer in BALANCERS for api in APIS}
    targets = [target for target in ports for _ in cluster.numbers]
    configuration, [statistics] = cluster.folder / "haproxy.cfg", free_ports(1)
    with Processes(cluster.folder, "plain") as started:

        def outcomes() -> dict[tuple[str, int], list[bool]]:
            """Of each client's checks so far, by its language and number."""
            found = defaultdict(list)
            for language in commands:
                for number, outcome in re.findall(r"client (\d+) (true|false)", started.log(language).read_text()):
                    found[language, int(number)].append(outcome == "true")
            return found

        configuration.write_text(haproxy_configuration(cluster, ports, statistics))
        started.spawn("haproxy", ["haproxy", "-db", "-f", str(configuration)])
        for language, command in commands.items():
            wait_for("HAProxy uses all nodes", lambda: server_states(statistics) == {"UP"}, pause=0.5)
            started.spawn(language, [*command, "check", *(f"{api}@127.0.0.1:{ports[balancer, api]}" for balancer, api in targets)])
            started.await_output(language, f"client {len(targets) - 1} true", seconds=120)

        follower = (wait_for("a leader", cluster.leader)[0] + 1) % 3
        with cluster.cut_off(follower):
            await_not_ready(cluster, follower)
            wait_for("all balancers have noticed", lambda: server_states(statistics, f"node-{follower + 1}") == {"DOWN"}, pause=0.5)
            before = outcomes()

            def failing() -> list[tuple[str, str, str]]:
                """The clients whose last ten checks have not all succeeded since the balancers noticed."""
                recent = {client: checks[len(before[client]) :][-10:] for client, checks in outcomes().items()}
                return [(language, *targets[number]) for (language, number), checks in recent.items() if sum(checks) < 10]

            try:
                wait_for("all clients succeed again", lambda: not failing(), pause=0.5)
            except TimeoutError as error:
                error.add_note(f"these do not: {failing()}")
                raise


def the_balancer_accepts_connections_while_no_node_is_ready(cluster: PartitionedCluster) -> None:
    """After refused connections, gRPC would wait up to two minutes."""
    port, statistics = free_ports(2)
    configuration, tls = cluster.folder / "haproxy.cfg", ssl.create_default_context(cafile=cluster.certificate)
    configuration.write_text(haproxy_configuration(cluster, {("manual", "openfga"): port}, statistics))
    with Processes(cluster.folder, "outage") as started, cluster.cut_off(*cluster.numbers):
        started.spawn("haproxy", ["haproxy", "-db", "-f", str(configuration)])
        wait_for("HAProxy has given all nodes up", lambda: server_states(statistics) == {"DOWN"}, pause=0.5)
        with tls.wrap_socket(socket.create_connection(("127.0.0.1", port), 60), server_hostname="localhost") as connection:
            connection.sendall(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\n\r\n")
            assert http_message(connection).startswith(b"HTTP/1.1 503")


def a_write_that_the_sdk_repeats_undoes_no_revocation(cluster: PartitionedCluster, commands: dict[str, list[str]]) -> None:
    page = " ".join((DOCS / "start/from-openfga.md").read_text().split())
    for language, source in ("go", "go/plain/clients.go"), ("java", "java/PlainClients.java"):
        assert page.split(f"```{language} ")[1].split(" ```")[0] in " ".join((HERE / source).read_text().split()), language

    server, client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cafile=cluster.certificate)
    server.load_cert_chain(str(cluster.certificate), f"{cluster.certificate}.key")

    def forward(listener: socket.socket, loses_answer: bool) -> None:
        """Passes one request on, and stands for a node that stores a write and crashes."""
        with (
            server.wrap_socket(listener.accept()[0], server_side=True) as near,
            client.wrap_socket(socket.create_connection(("127.0.0.1", cluster.gateways[0])), server_hostname="localhost") as far,
        ):
            far.sendall(http_message(near))
            answer = http_message(far)
            assert answer.startswith(b"HTTP/1.1 200"), answer
            if loses_answer:
                assert "user:tom" in viewers()
                cluster.command(0, "relationship", "delete", "{}#{}@{}".format(*TOM), "--store=wiki", "--await-enforced")
            else:
                near.sendall(answer)

    def viewers() -> str:
        return cluster.command(0, "relationship", "read", "--all", "--store=wiki", "--consistency=full")

    for language, command in commands.items():
        with socket.create_server(("127.0.0.1", 0)) as listener, Processes(cluster.folder, "grant") as started:
            listener.settimeout(60)
            started.spawn(language, [*command, "grant", f"127.0.0.1:{listener.getsockname()[1]}"])
            forward(listener, loses_answer=True)
            forward(listener, loses_answer=False)
            assert started.processes[language].wait(60) == 0 and "user:tom" not in viewers(), language


def http_message(source: ssl.SSLSocket) -> bytes:
    with source.makefile("rb") as reader:
        head = b"".join(iter(reader.readline, b"\r\n"))
        (length,) = re.findall(rb"(?i)content-length: (\d+)", head)
        return head + b"\r\n" + reader.read(int(length))


def main(binary: str, *words: str) -> None:
    end_on_signals()
    with scratch_folder(binary) as folder, PartitionedCluster(folder, binary, certificate=self_signed(folder / "tls.pem")) as cluster:
        cluster.form()
        (folder / "schema.zed").write_text("definition user {}\ndefinition document { relation viewer: user }")
        (folder / "model.fga").write_text("model\n  schema 1.1\ntype user\ntype document\n  relations\n    define viewer: [user]\n")
        cluster.command(0, "schema", "write", str(folder / "schema.zed"))
        (store, *_) = re.findall("01[0-9A-Z]{24}", cluster.command(0, "store", "create", "wiki", "--language=openfga", "--json"))
        cluster.command(0, "schema", "write", str(folder / "model.fga"), "--store=wiki")
        pairs = (word.split("=", 1) for word in words)
        commands = {language: [*shlex.split(command), str(cluster.certificate), KEY, store] for language, command in pairs}
        for test in a_write_that_the_sdk_repeats_undoes_no_revocation, running_clients_leave_a_node_that_is_cut_off:
            test(cluster, commands)
            print(f"plain clients: {test.__name__} ... ok", flush=True)
        the_balancer_accepts_connections_while_no_node_is_ready(cluster)
        print("plain clients: the_balancer_accepts_connections_while_no_node_is_ready ... ok", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
