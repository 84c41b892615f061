"""Rotates every secret of a full deployment in the order of docs/operate/security.md, withdraws the old ones, and then breaks
all connections. No check fails, no process restarts, every revocation arrives everywhere, and every old secret is refused.
"""

import base64
import hmac
import http.client
import http.server
import json
import os
import re
import select
import signal
import socket
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from h2.connection import H2Connection
from h2.events import ConnectionTerminated
from harness import KEY, Cluster, Postgres, call, fetch, free_ports, wait_for
from impatient import HEALTH
from monitoring import EDGE_KEY, Deployment
from secret_files import Authority, Handshakes, Relay, Volume
from tools import need, run, succeed

EVALUATION = "/access/v1/evaluation"
LEAVERS = 8


def views(user: str) -> dict[str, Any]:
    return {"subject": {"type": "user", "id": user}, "action": {"name": "view"}, "resource": {"type": "document", "id": "readme"}}


class SecuredCluster(Cluster):
    """Has mTLS on every port, behind relays. The test's own calls use the files of `operator`."""

    def __init__(self, folder: Path, binary: str, volume: Volume, operator: Volume) -> None:
        # No election, however busy the machine is.
        flags = ["--election-timeout-min-ms=5000", "--election-timeout-max-ms=8000", f"--key-file={volume.folder}/keys.toml"]
        self.servers = {name: Handshakes(operator) for name in ("audit", "traces", "issuer")}
        for name in ("audit", "traces"):
            flags += [f"--{name}-endpoint=https://{self.servers[name].address}", f"--{name}-ca={volume.folder}/ca.crt"]
        flags.append("--traces-ratio=0.1")
        self.issuer = (f'[[issuer]]\nname = "idp"\nurl = "https://{self.servers["issuer"].address}"\naudience = "quorate"\nca = "ca.crt"\n'
                       '[[issuer.grant]]\nclaims = { scp = "all" }\nscopes = ["read"]\n')
        volume.update(self.with_issuer(volume.files))
        super().__init__(folder, binary, flags=flags + tls_flags("client-", volume) + tls_flags("peer-", volume))
        self.volume, self.operator = volume, operator
        self.relays = {port: Relay(port) for port in self.clients + self.peers}
        self.environment |= client_variables(operator)

    def with_issuer(self, files: dict[str, str]) -> dict[str, str]:
        return {name: text + self.issuer if name == "keys.toml" else text for name, text in files.items()}

    def listeners(self, number: int) -> list[str]:
        return [*super().listeners(number), f"--peer-advertise=127.0.0.1:{self.relays[self.peers[number]].port}"]

    def connection_flags(self, numbers: Sequence[int] = ()) -> list[str]:
        ports = (self.relays[self.clients[number]].port for number in numbers or self.numbers)
        return ["--endpoint", ",".join(f"https://127.0.0.1:{port}" for port in ports), "--key", KEY]

    def post(self, number: int, path: str, body: object, timeout: float) -> tuple[int | None, Any]:
        return call(self.gateways[number], "POST", path, body, timeout, KEY, self.operator.context())

    def end(self) -> None:
        super().end()
        for relay in self.relays.values():
            relay.close()
        for server in self.servers.values():
            server.close()


def tls_flags(prefix: str, volume: Volume) -> list[str]:
    return [f"--{prefix}tls-{flag}={volume.folder / name}" for flag, name in (("certificate", "tls.crt"), ("key", "tls.key"), ("ca", "ca.crt"))]


def client_variables(volume: Volume) -> dict[str, str]:
    at = volume.folder
    return {"QUORATE_CA": f"{at}/ca.crt", "QUORATE_CERTIFICATE": f"{at}/tls.crt", "QUORATE_CERTIFICATE_KEY": f"{at}/tls.key"}


class Webhook(http.server.ThreadingHTTPServer):
    """Takes one delivery on each connection, if it is signed with the secret in `volume`."""

    def __init__(self, volume: Volume) -> None:
        self.volume, self.granted = volume, dict[str, bool]()
        super().__init__(("127.0.0.1", *free_ports(1)), Delivery)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        with suppress(OSError), self.volume.context(is_server=True).wrap_socket(request, server_side=True) as connection:
            super().finish_request(connection, client_address)

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class Delivery(http.server.BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        secret = base64.b64decode(self.server.volume.files["webhook"].removeprefix("whsec_"))
        signature = hmac.digest(secret, f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body, "sha256")
        is_signed = base64.b64encode(signature).decode() in self.headers["webhook-signature"]
        for event in json.loads(body)["events"] if is_signed else ():
            self.server.granted |= {each["subject"]: True for each in event.get("relationships", ())}
            self.server.granted |= {each["relationship"]["subject"]: each["operation"] != "delete" for each in event.get("updates", ())}
        self.send_response_only(204 if is_signed else 401)
        self.end_headers()


class SecuredDeployment(Deployment):
    """With TLS and passwords everywhere, and also a webhook, a SCIM connector and a migration."""

    cluster: SecuredCluster

    def __init__(self, cluster: SecuredCluster, database: Postgres, webhook: Webhook) -> None:
        self.cluster, self.database, self.webhook, [self.scim] = cluster, database, webhook, free_ports(1)
        at, folder = cluster.volume.folder, cluster.folder
        database.sql("CREATE ROLE quorate LOGIN SUPERUSER")
        database.sql("ALTER SYSTEM SET ssl = on")
        (database.data / "pg_hba.conf").write_text("host all postgres 127.0.0.1/32 trust\nhostssl all quorate 127.0.0.1/32 scram-sha-256\n")
        self.configure_database()
        # An edge serves AuthZEN only if it has rules.
        (folder / "rules.toml").write_text('subject = "user:ada"\n[[rule]]\npath = "/"\nresource = "document:readme"\npermission = "view"\n')
        super().__init__(cluster, database)
        database.sql(f"INSERT INTO users SELECT 10 + n, 'leaver' || n FROM generate_series(0, {LEAVERS}) n;"
                     "INSERT INTO members SELECT 'press', id FROM users WHERE id >= 10")
        (folder / "hook.toml").write_text('name = "hook"\n')
        self.start("webhook", "connect", "out", "run", f"{folder}/hook.toml", f"--to=https://127.0.0.1:{webhook.server_port}/", f"--secret-file={at}/webhook")
        (folder / "idp.zed").write_text("definition user {}\ndefinition team { relation member: user }\n")
        (folder / "idp.toml").write_text(
            f'source = "idp"\n[scim]\nlisten = "127.0.0.1:{self.scim}"\ncertificate = "{at}/tls.crt"\nkey = "{at}/tls.key"\n'
            f'token_file = "{at}/scim"\nsuspend = "user:{{externalId}}"\n[tables.members]\nrelationships = ["team:{{id}}#member@user:{{externalId}}"]\n')
        cluster.command(0, "store", "create", "idp")
        cluster.command(0, "schema", "write", f"{folder}/idp.zed", "--store=idp")
        self.start("scim", "connect", "run", f"{folder}/idp.toml", "--store=idp")
        cluster.command(0, "store", "create", "copy")
        self.start("migration", "migrate", "from-spicedb", "--follow", "--store=copy", f"--state={folder}/migration.json", f"--from-key={KEY}",
                   f"--from={cluster.connection_flags([2])[1]}", f"--from-ca={at}/ca.crt", f"--from-certificate={at}/tls.crt",
                   f"--from-certificate-key={at}/tls.key")

    def start(self, name: str, *words: str) -> None:
        volume, kind = self.cluster.volume, name.partition("-")[0]
        at = volume.folder
        url = f"postgresql://quorate@127.0.0.1:{self.database.port}/postgres?sslmode=verify-full&sslrootcert={at}/ca.crt"
        of_edge = [*tls_flags("", volume), f"--key-file={at}/keys.toml", f"--client-key={EDGE_KEY}", f"--rules={self.cluster.folder}/rules.toml"]
        flags = of_edge if kind == "edge" else []
        variables = client_variables(volume) | {
            "connector": {"QUORATE_SOURCE": url, "QUORATE_SOURCE_PASSWORD_FILE": f"{at}/password"},
            "output": {"QUORATE_TARGET": url, "QUORATE_TARGET_PASSWORD_FILE": f"{at}/password"},
            "webhook": {"SSL_CERT_FILE": f"{at}/ca.crt"},
        }.get(kind, {})
        self.cluster.spawn(name, [self.cluster.binary, *words, *flags, *self.cluster.connection_flags()], env=self.cluster.environment | variables)

    def configure_database(self) -> None:
        files, data = self.cluster.operator.files, self.database.data
        for ending in ("crt", "key"):
            (data / f"server.{ending}").write_text(files[f"tls.{ending}"])
            (data / f"server.{ending}").chmod(0o600)
            os.chown(data / f"server.{ending}", data.stat().st_uid, -1)
        self.database.sql(f"ALTER ROLE quorate PASSWORD '{files['password']}'; SELECT pg_reload_conf()")

    def update(self, changes: dict[str, str], logged: str) -> None:
        """Changes the files, and waits for a line in the logs of the nodes and the edge. SIGHUP only saves half a minute."""
        cluster = self.cluster
        reloading: list[int | str] = [*cluster.numbers, "edge"]
        for key in reloading:
            cluster.log_starts[key] = cluster.log(key).stat().st_size
        cluster.volume.update(cluster.with_issuer(changes))
        for key in reloading:
            cluster.processes[key].send_signal(signal.SIGHUP)
            cluster.await_output(key, logged)

    def rotate(self, changes: dict[str, str]) -> None:
        self.update(changes, "new certificate")
        self.cluster.operator.update(changes)
        self.configure_database()
        self.revoke()

    def revoke(self) -> None:
        """Deletes a row, and waits until the revocation has reached the edge and both outputs."""
        number = next(self.rounds)
        user = f"leaver{number}"

        def has_access() -> list[bool | None]:
            at_edge = call(self.edge, "POST", EVALUATION, views(user), 60, EDGE_KEY, self.cluster.operator.context())[1].get("decision")
            rows = self.database.try_sql(f"SELECT count(*) FROM quorate_search.relationships r WHERE r::text LIKE '%{user}%'").stdout
            return [at_edge, bool(int(rows)) if rows else None, self.webhook.granted.get(f"user:{user}")]

        wait_for(f"{user} has access", lambda: has_access() == [True] * 3, pause=0.2)
        self.database.sql(f"DELETE FROM members WHERE user_id = {10 + number}")
        wait_for(f"{user} has lost access", lambda: has_access() == [False] * 3, pause=0.2)
        self.revoked_at = max(self.cluster.figures(node)['quorate_log_position{position="applied"}'] for node in self.cluster.numbers)

    def await_backup(self) -> None:
        wait_for("the backup has the revocations", lambda: self.status()["backups"][0]["index"] >= self.revoked_at, pause=0.5)

    def await_migration(self) -> None:
        read = ("relationship", "read", "--all", "--consistency=full")
        source = self.cluster.command(0, *read)
        wait_for("the migration has the revocations", lambda: self.cluster.command(0, *read, "--store=copy") == source, pause=0.5)

    def break_connections(self) -> None:
        for relay in self.cluster.relays.values():
            relay.break_connections()
        self.database.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'quorate'")

    def refused_files(self) -> list[bool]:
        ports = [*self.cluster.metrics, *self.connectors, *self.outputs]
        return [not re.search(r"_secret_files_refused\S* 0$", fetch(port, "/metrics", 60), re.MULTILINE) for port in ports]


class Application(threading.Thread):
    """Checks on one connection of HTTP/1.1, until the server asks for a new one. Never retries."""

    def __init__(self, port: int, key: str, volume: Volume) -> None:
        super().__init__(daemon=True)
        self.port, self.key, self.volume, self.stopped = port, key, volume, threading.Event()
        self.connections, self.has_finished = 0, False
        self.start()

    def run(self) -> None:
        headers = {"authorization": f"Bearer {self.key}", "content-type": "application/json"}
        while not self.stopped.is_set():
            self.connections += 1
            with closing(http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=self.volume.context())) as server:
                server.connect()
                while server.sock and not self.stopped.wait(0.05):
                    server.request("POST", EVALUATION, json.dumps(views("ada")), headers)
                    answer = server.getresponse().read()
                    assert json.loads(answer) == {"decision": True}, (self.port, answer)
        self.has_finished = True


class OpenConnection(threading.Thread):
    """A connection of HTTP/2 whose client ignores the request to reconnect. The thread ends when the server closes it."""

    def __init__(self, port: int, volume: Volume) -> None:
        super().__init__(daemon=True)
        context = volume.context()
        context.set_alpn_protocols(["h2"])
        self.socket = context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="127.0.0.1")
        self.was_asked_to_reconnect = False
        self.start()

    def run(self) -> None:
        h2 = H2Connection()
        h2.initiate_connection()
        h2.send_headers(1, [(":method", "POST"), (":scheme", "https"), (":authority", "localhost"), (":path", f"{HEALTH}Check"),
                            ("content-type", "application/grpc")])
        h2.send_data(1, bytes(5), end_stream=True)
        with suppress(OSError), self.socket:
            self.socket.sendall(h2.data_to_send())
            # Byte by byte, since the library accepts no frame after GOAWAY.
            while received := self.socket.recv(1):
                if not self.was_asked_to_reconnect:
                    self.was_asked_to_reconnect = any(isinstance(event, ConnectionTerminated) for event in h2.receive_data(received))
                    self.socket.sendall(h2.data_to_send())


class SlowReads:
    """An export and a read that are larger than all buffers, and whose output nobody takes until `finish`."""

    def __init__(self, cluster: SecuredCluster) -> None:
        self.cluster, self.lines = cluster, [f"team:{number:01000}#member@user:{'a' * 1000}\n" for number in range(4000)]
        (cluster.folder / "large").write_text("".join(self.lines))
        cluster.command(0, "store", "create", "large")
        cluster.command(0, "schema", "write", f"{cluster.folder}/idp.zed", "--store=large")
        cluster.command(0, "relationship", "import", f"{cluster.folder}/large", "--store=large")
        self.flags = {"export": "--all", "read": "--resource-type=team"}

    def begin(self) -> None:
        cluster = self.cluster
        for name, flag in self.flags.items():
            words = ["relationship", "read", flag, "--store=large", "--consistency=full", *cluster.connection_flags([1])]
            cluster.spawn(name, [cluster.binary, *words], stdout=subprocess.PIPE)
            assert select.select([cluster.processes[name].stdout], [], [], 60)[0], f"the {name} has not begun"
        # The rest must come from the same state.
        cluster.command(0, "relationship", "delete", self.lines[-1].strip(), "--store=large")

    def finish(self) -> None:
        for name in self.flags:
            printed = self.cluster.processes[name].communicate(timeout=120)[0].decode()
            code, said = self.cluster.processes.pop(name).returncode, self.cluster.log(name).read_text()
            assert code == 0 and "interrupted and continues" in said and printed == "".join(self.lines), (name, said)


class Generation:
    """One version of every secret."""

    def __init__(self, folder: Path, binary: str) -> None:
        self.authority, name = Authority(folder), folder.name
        self.key = succeed(binary, "key", "create", name, "--scope=read", f"--append-to={folder}/keys.toml").strip()
        self.token = name * 16
        self.accepted = {"ca.crt": self.authority.pem, "keys.toml": (folder / "keys.toml").read_text(), "scim": f"{self.token}\n"}
        self.presented = self.authority.issue() | {"password": f"{name}-password", "webhook": f"whsec_{name * 16}"}


def refuse_bad_files(deployment: SecuredDeployment, old: Generation) -> None:
    deployment.update(old.authority.issue("serverAuth") | {"ca.crt": old.authority.pem[:200]}, " in use")
    wait_for("the metrics show the refusal", lambda: all(deployment.refused_files()), pause=0.5)
    wait_for("the status shows the refusal", lambda: "SECRET_REFUSED" in json.dumps(deployment.status()), pause=0.5)
    deployment.cluster.await_output("backup-0", "lacks clientAuth")
    deployment.cluster.await_output("migration", "lacks clientAuth")
    wait_for("the status shows the backup's refusal", lambda: "the backup process at" in json.dumps(deployment.status()), pause=0.5)
    deployment.break_connections()
    deployment.revoke()


def rotate_everything(deployment: SecuredDeployment, old: Generation, new: Generation) -> None:
    cluster = deployment.cluster
    slow_reads = SlowReads(cluster)
    both = {name: text + new.accepted[name] for name, text in old.accepted.items()}
    outsider = Volume(cluster.folder / "outsider", old.presented | both)
    http_ports, grpc_ports = [cluster.gateways[1], deployment.edge], [cluster.clients[1], deployment.edge, cluster.peers[1]]
    applications = [Application(port, key, cluster.operator) for port, key in zip(http_ports, (KEY, EDGE_KEY), strict=True)]
    withdrawn = [OpenConnection(port, outsider) for port in grpc_ports]

    deployment.rotate(old.presented | both)
    slow_reads.begin()
    short_lived = Volume(cluster.folder / "short-lived", new.authority.issue(seconds=8) | both)
    expired = [OpenConnection(port, short_lived) for port in grpc_ports]
    deployment.rotate(new.presented)
    healthy = [OpenConnection(port, cluster.operator) for port in grpc_ports]
    assert all(each.is_alive() and not each.was_asked_to_reconnect for each in withdrawn), "the old CA is still trusted"
    deployment.rotate(new.accepted)
    wait_for("connections that no longer verify are closed", lambda: not any(each.is_alive() for each in withdrawn + expired), 45)
    assert all(each.was_asked_to_reconnect for each in withdrawn[:2]), "clients got no GOAWAY"
    assert all(each.is_alive() and not each.was_asked_to_reconnect for each in healthy), "a valid connection was closed"
    deployment.revoke()
    for application in applications:
        application.stopped.set()
        application.join()
        assert application.has_finished and application.connections == 2, f"a check failed at port {application.port}"

    deployment.break_connections()
    slow_reads.finish()
    deployment.revoke()
    deployment.await_backup()
    deployment.await_migration()
    for name, server in cluster.servers.items():
        server.await_any(name)
    current = cluster.operator.context()
    for port in http_ports:
        attempts = ((new.key, current), (old.key, current), (new.key, outsider.context()), (new.key, short_lived.context()))
        statuses = [call(port, "POST", EVALUATION, views("ada"), 60, key, tls)[0] for key, tls in attempts]
        assert statuses == [200, 403, None, None], (port, statuses)
    wait_for("SCIM takes only the new token", lambda: [
        call(deployment.scim, "POST", "/scim/v2/Groups", {"displayName": os.urandom(8).hex()}, 60, each.token, current)[0] for each in (old, new)
    ] == [401, 201], pause=0.5)
    wait_for("no file is refused", lambda: not any(deployment.refused_files()), pause=0.5)


def check_every_secret_rotates_without_a_restart(binary: str) -> None:
    need("openssl")
    with tempfile.TemporaryDirectory() as name, Postgres("wal_level=logical", "shared_buffers=32MB") as database:
        folder = Path(name)
        old, new = Generation(folder / "old", binary), Generation(folder / "new", binary)
        volume, operator = (Volume(folder / each, old.accepted | old.presented) for each in ("volume", "operator"))
        with Webhook(operator) as webhook, SecuredCluster(folder, binary, volume, operator) as cluster:
            deployment = SecuredDeployment(cluster, database, webhook)
            deployment.revoke()
            refuse_bad_files(deployment, old)
            rotate_everything(deployment, old, new)
            ended = [key for key, process in cluster.processes.items() if process.poll() is not None]
            assert not ended, f"{ended} have ended"


def check_kafka_gets_the_last_good_certificate_and_cas(binary: str) -> None:
    need("openssl")
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), binary, size=1) as cluster:
        folder = Path(name)
        old, new = Authority(folder / "old"), Authority(folder / "new")
        first, second, both = old.issue(), new.issue(), {"ca.crt": old.pem + new.pem}
        volume = Volume(folder / "volume", first | {"ca.crt": old.pem})
        (folder / "schema.zed").write_text("definition user { relation friend: user }")
        (folder / "mapping.toml").write_text('source = "crm"\n[tables.friends]\nrelationships = ["user:{a}#friend@user:{b}"]\n')
        cluster.form()
        cluster.command(0, "schema", "write", f"{folder}/schema.zed")
        with closing(Handshakes(Volume(folder / "broker", first | both), ssl.CERT_REQUIRED)) as broker:
            at = volume.folder
            source = f"--source=kafka://{broker.address}?sslrootcert={at}/ca.crt&sslcert={at}/tls.crt&sslkey={at}/tls.key"
            unusable = old.issue("serverAuth") | {"ca.crt": old.pem[:200]}
            cluster.spawn("connector", [binary, "connect", "run", f"{folder}/mapping.toml", source, *cluster.connection_flags()])
            broker.await_any("the first files", first["tls.crt"])
            volume.update(unusable)
            cluster.await_output("connector", "lacks clientAuth")
            broker.await_next("the last good files", first["tls.crt"])
            volume.update(second | both)
            broker.await_any("the new certificate", second["tls.crt"])
            broker.volume.update(second)
            broker.await_any("the new CA", second["tls.crt"])


def check_a_node_that_refuses_its_files_passes_the_local_probe(binary: str) -> None:
    need("openssl")
    with tempfile.TemporaryDirectory() as name, Cluster(Path(name), binary, size=1) as cluster:
        authority = Authority(Path(name) / "ca")
        good = authority.issue()
        volume = Volume(Path(name) / "volume", good | {"ca.crt": authority.pem})
        cluster.environment |= client_variables(volume)
        at, config = volume.folder, Path(name) / "quorate.toml"
        config.write_text(f'[client]\nlisten = "127.0.0.1:{cluster.clients[0]}"\ntls_certificate = "{at}/tls.crt"\n'
                          f'tls_key = "{at}/tls.key"\ntls_ca = "{at}/ca.crt"\n')
        probe = (binary, "health", "--local", f"--config={config}", "--timeout=60s")
        with_metrics = os.environ | {"QUORATE_METRICS_LISTEN": f"127.0.0.1:{cluster.metrics[0]}"}

        def exit_codes() -> set[int]:
            codes = set()
            for files in (good | {"tls.key": ""}, authority.issue(seconds=-60)):
                volume.update(files)
                codes.add(run(*probe, env=with_metrics)[0])
            volume.update(good)
            return codes | {run(*probe)[0]}

        cluster.start(0, f"--config={config}")
        cluster.await_listening(0)
        assert exit_codes() == {1}, "the node is no member yet"
        cluster.command(0, "cluster", "init")
        cluster.await_ready(0)
        assert exit_codes() == {0}
        cluster.stop(0)
        assert exit_codes() == {2}


def check_unusable_keys_are_explained_and_never_shown(binary: str) -> None:
    need("openssl")
    with tempfile.TemporaryDirectory() as folder:
        certificate, key = f"{folder}/tls.crt", f"{folder}/tls.key"
        serve = [binary, "serve", f"--key={KEY}", f"--data-dir={folder}/data", "--client-listen=127.0.0.1:0", "--peer-listen=127.0.0.1:0",
                 f"--client-tls-certificate={certificate}"]
        health = [binary, "health", f"--endpoint=127.0.0.1:{free_ports(1)[0]}", f"--ca={certificate}", f"--certificate={certificate}"]
        for curve, protection, words in (("P-256", "-passout=pass:example", "openssl pkey"), ("P-521", "-nodes", "not P-521")):
            succeed("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", f"ec_paramgen_curve:{curve}", protection, "-subj", "/CN=test",
                    "-keyout", key, "-out", certificate)
            for command in ([*serve, f"--client-tls-key={key}"], [*health, f"--certificate-key={key}"]):
                code, _, said = run(*command)
                assert code != 0 and key in said and words in said, said
        text = Path(key).read_text()
        variables = os.environ | {"QUORATE_CLIENT_TLS_KEY": text, "QUORATE_CERTIFICATE_KEY": text}
        printing = [*serve, "--print-config", "--audit-endpoint=https://me:12/s3cret@localhost:1", "--traces-endpoint=me:s3cret@localhost:1"]
        for command in (serve, printing, [*serve, "--client-tls-key", text], health, [*health, "--json"], [*health, "--help"]):
            said = "".join(run(*command, env=variables)[1:])
            assert "[hidden" in said and text.splitlines()[2] not in said and "s3cret" not in said, said
