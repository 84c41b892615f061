"""A node with the positions of a PostgreSQL, a Kafka, a SCIM and a JSON source. Each source continues where it stopped.

Each source owns the type of its own name. It has granted Ann and Bob, and has granted and revoked Eve. After the position,
it revokes Bob and grants Tom.
"""

import json
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from typing import Any

from harness.network import call
from harness.postgres import Postgres
from harness.processes import Processes, wait_for
from nodes import PATIENCE, Nodes, Site, assert_same

SOURCES = ("postgres", "kafka", "scim", "json")
SCHEMA = "definition user {}\n" + "".join(f"definition {name} {{ relation viewer: user }}\n" for name in SOURCES)
SCIM_PORT, SCIM_TOKEN, KAFKA_ADDRESS = 18443, "the-token-of-the-identity-provider", "127.0.0.1:9092"
MAPPINGS = {
    "postgres": 'tables.grants.relationships = ["postgres:plan#viewer@user:{who}"]',
    "kafka": 'tables.grants.relationships = ["kafka:plan#viewer@user:{who}"]',
    "json": 'relations = ["json#viewer"]',
    "scim": f"""tables.members.relationships = ["scim:{{id -> groups.externalId}}#viewer@user:{{externalId}}"]
scim = {{ listen = "127.0.0.1:{SCIM_PORT}", token_file = "scim.token", suspend = "user:{{externalId}}" }}""",
}
# A source recognizes its table by the number, which the first table of a database has in every version of PostgreSQL.
TABLE = "CREATE TABLE grants (who text PRIMARY KEY)"
KAFKA_SETTINGS = f"""process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:9094
listeners=PLAINTEXT://{KAFKA_ADDRESS},CONTROLLER://127.0.0.1:9094
controller.listener.names=CONTROLLER
log.dirs=kafka
log.retention.ms=-1
log.cleaner.enable=false
auto.create.topics.enable=false
"""


def listed(nodes: Nodes) -> dict[str, Any]:
    lines = nodes.command(0, "connect", "sources", "list", "--json").splitlines()
    return {source["name"]: source for source in map(json.loads, lines)}


def check_viewers(nodes: Nodes, source: str, *users: str) -> None:
    found = nodes.command(0, "relationship", "read", f"--resource-type={source}", "--consistency=full").splitlines()
    assert_same(f"the relationships of the source {source}", found, [f"{source}:plan#viewer@user:{who}" for who in users])


def run_once(nodes: Nodes, source: str, address: str) -> str:
    """Runs a connector until the cluster has all that the source has, and returns the connector's log."""
    ran = nodes.attempt(0, "connect", "run", f"{nodes.folder}/{source}.toml", f"--source={address}", "--once", "--name=connector")
    assert ran.returncode == 0, f"the connector of {source}: {ran.stderr}"
    return ran.stdout + ran.stderr


def check_continues(nodes: Nodes, source: str, address: str) -> None:
    position = listed(nodes)[source]["position"]
    log = run_once(nodes, source, address)
    assert f"following changes from {position} on" in log and "reading all rows" not in log, f"{source} is at {position}: {log}"
    check_viewers(nodes, source, "ann", "tom")


def write_json(site: Site, nodes: Nodes) -> None:
    """The file is stored, with the lines after the position."""
    file = site.home / "changes.jsonl"

    def append(version: int, granted: list[str], revoked: list[str]) -> None:
        rows = {who: [f"json:plan#viewer@user:{who}"] if who in granted else [] for who in granted + revoked}
        with file.open("a") as lines:
            lines.writelines(json.dumps({"key": who, "version": version, "relationships": it}) + "\n" for who, it in rows.items())

    append(1, ["ann", "bob", "eve"], [])
    append(2, [], ["eve"])
    run_once(nodes, "json", str(file))
    append(3, ["tom"], ["bob"])
    # A late duplicate, which only the stored version of the deleted row keeps out.
    append(1, ["eve"], [])


def check_json(site: Site, nodes: Nodes) -> None:
    file = site.home / "changes.jsonl"
    # Only the lines after the position, so that the stored rows must supply the rest.
    unread = file.read_text().splitlines(keepends=True)[int(listed(nodes)["json"]["position"].removeprefix("line ")):]
    log = run_once(nodes, "json", site.write("unread.jsonl", "".join(unread)))
    assert sum(map(int, re.findall(r"stored (\d+) rows", log))) == len(unread), f"json has {len(unread)} lines after its position: {log}"
    check_viewers(nodes, "json", "ann", "tom")
    run_once(nodes, "json", str(file))
    check_viewers(nodes, "json", "ann", "tom")


def switch_log_beyond(database: Postgres, lsn: str) -> None:
    while database.sql(f"SELECT pg_current_wal_lsn() > '{lsn}'") == "f":
        database.sql("SELECT pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()")


def write_postgres(nodes: Nodes) -> str:
    """Returns the database's system identifier. Its directory is not stored, since only one major version could open it."""
    with Postgres("wal_level=logical") as database:
        database.sql(f"{TABLE}; INSERT INTO grants VALUES ('ann'), ('eve')")
        # Far enough that a new database of any version can make its slot before the position.
        switch_log_beyond(database, "0/5000000")
        run_once(nodes, "postgres", database.url)
        database.sql("INSERT INTO grants VALUES ('bob'); DELETE FROM grants WHERE who = 'eve'")
        run_once(nodes, "postgres", database.url)
        return database.sql("SELECT system_identifier FROM pg_control_system()")


def check_postgres(nodes: Nodes, system_identifier: int) -> None:
    """Builds the same database again: its identifier, rows, publication and slot, and a log that has passed the position."""
    with Postgres("wal_level=logical", system_identifier=system_identifier) as database:
        database.sql(f"{TABLE}; INSERT INTO grants VALUES ('ann'), ('bob')")
        database.sql("CREATE PUBLICATION quorate_postgres FOR TABLE ONLY grants WITH (publish_via_partition_root = true)")
        database.sql("SELECT pg_create_logical_replication_slot('quorate_postgres', 'pgoutput')")
        switch_log_beyond(database, listed(nodes)["postgres"]["position"])
        database.sql("INSERT INTO grants VALUES ('tom'); DELETE FROM grants WHERE who = 'bob'")
        check_continues(nodes, "postgres", database.url)


@contextmanager
def broker(site: Site, is_new: bool) -> Iterator[None]:
    with Processes(site.home, "kafka") as kafka:
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", f"{os.environ['KAFKA_JARS']}/*"]
        settings = site.write("kafka.properties", KAFKA_SETTINGS)
        if is_new:
            tool = ["kafka.tools.StorageTool", "format", "-t", "cXVvcmF0ZS1xdW9yYXRlLQ", "-c", settings]
            kafka.spawn("format", [*java, *tool], cwd=site.home)
            assert kafka.processes["format"].wait(PATIENCE) == 0
        kafka.spawn("broker", [*java, "kafka.Kafka", settings], cwd=site.home)
        kafka.await_output("broker", "Kafka Server started", 2 * PATIENCE)
        yield
        if is_new:
            kafka.stop("broker")


def write_kafka(site: Site, nodes: Nodes) -> None:
    """The broker's directory is stored, with the messages after the position: a position names its topics by their random ids."""
    # The type checker runs without this package.
    kafka, admin = import_module("confluent_kafka"), import_module("confluent_kafka.admin")
    settings = {"bootstrap.servers": KAFKA_ADDRESS, "log_level": 0, "enable.metrics.push": False}
    with broker(site, is_new=True):
        client, producer = admin.AdminClient(settings), kafka.Producer(settings)
        client.create_topics([admin.NewTopic("grants", 2)])["grants"].result(PATIENCE)

        def send(partition: int, who: str, is_granted: bool) -> None:
            row = json.dumps({"who": who})
            producer.produce("grants", key=row, value=row if is_granted else None, partition=partition)
            assert producer.flush(PATIENCE) == 0

        send(0, "ann", True)
        send(1, "eve", True)
        run_once(nodes, "kafka", f"kafka://{KAFKA_ADDRESS}")
        send(0, "bob", True)
        send(1, "eve", False)
        run_once(nodes, "kafka", f"kafka://{KAFKA_ADDRESS}")
        send(0, "bob", False)
        send(1, "tom", True)


@contextmanager
def scim_connector(nodes: Nodes) -> Iterator[None]:
    command = [nodes.binary, "connect", "run", f"{nodes.folder}/scim.toml", "--name=connector"]
    nodes.spawn("scim", [*command, *nodes.connection_flags()])
    wait_for("the SCIM connector serves", lambda: call(SCIM_PORT, "GET", "/scim/v2/Users", key=SCIM_TOKEN)[0] == 200, PATIENCE, 0.2)
    yield
    assert nodes.stop("scim") == 0


def scim(method: str, path: str, body: object = None) -> Any:
    status, answer = call(SCIM_PORT, method, f"/scim/v2/{path}", body, PATIENCE, SCIM_TOKEN)
    assert status in (200, 201, 204), f"{method} {path}: {status} {answer}"
    return answer


def patch(path: str, operation: str, attribute: str, value: object) -> None:
    operations = [{"op": operation, "path": attribute, "value": value}]
    scim("PATCH", path, {"schemas": ["urn:ietf:params:scim:api:messages:2.0:PatchOp"], "Operations": operations})


def create(kind: str, name: str, **attributes: object) -> str:
    body = {"schemas": [f"urn:ietf:params:scim:schemas:core:2.0:{kind}"], "externalId": name, **attributes}
    return str(scim("POST", f"{kind}s", body)["id"])


def await_following(nodes: Nodes) -> None:
    wait_for("the SCIM source is complete", lambda: listed(nodes)["scim"]["status"] == "following", PATIENCE, 0.5)


def write_scim(nodes: Nodes) -> dict[str, str]:
    """Returns the ids that the provider has got, by name."""
    with scim_connector(nodes):
        ids = {who: create("User", who, userName=who) for who in ("ann", "bob", "eve")}
        ids["plan"] = create("Group", "plan", displayName="Plan", members=[{"value": it} for it in ids.values()])
        patch(f"Users/{ids['eve']}", "replace", "active", False)
        nodes.command(0, "connect", "sources", "confirm", "scim")
        await_following(nodes)
    return ids


def check_scim(nodes: Nodes, ids: dict[str, str]) -> None:
    """The provider sends only its changes, by the ids that it has."""

    def check_suspended(*users: str) -> None:
        suspensions = map(json.loads, nodes.command(0, "subject", "list", "--json").splitlines())
        assert_same("the suspensions", [it["subject"] for it in suspensions], [f"user:{who}" for who in users])

    check_suspended("eve")
    with scim_connector(nodes):
        await_following(nodes)
        users = {it["externalId"]: (it["id"], it["active"]) for it in scim("GET", "Users")["Resources"]}
        assert users == {who: (ids[who], who != "eve") for who in ("ann", "bob", "eve")}, users
        patch(f"Groups/{ids['plan']}", "add", "members", [{"value": create("User", "tom", userName="tom")}])
        patch(f"Users/{ids['bob']}", "replace", "active", False)
        check_viewers(nodes, "scim", "ann", "tom")
        check_suspended("bob", "eve")
        # The stored membership of an inactive user comes back.
        patch(f"Users/{ids['eve']}", "replace", "active", True)
        check_viewers(nodes, "scim", "ann", "eve", "tom")
        check_suspended("bob")


def write(site: Site) -> None:
    nodes = site.form_cluster(1)
    nodes.command(0, "schema", "write", site.write("schema.zed", SCHEMA))
    for name, mapping in MAPPINGS.items():
        site.write(f"{name}.toml", f'source = "{name}"\n{mapping}\n')
    site.write("scim.token", SCIM_TOKEN)
    write_json(site, nodes)
    write_kafka(site, nodes)
    upstream = {"system_identifier": int(write_postgres(nodes)), "scim_ids": write_scim(nodes)}
    site.write("sources.json", json.dumps(upstream | {"positions": {name: it["position"] for name, it in listed(nodes).items()}}))
    nodes.stop_all()
    site.pack("sources", "data", "kafka", "changes.jsonl", "scim.token", "sources.json", *(f"{name}.toml" for name in SOURCES))


def check(site: Site) -> None:
    site.unpack("sources")
    stored = json.loads((site.home / "sources.json").read_text())
    nodes = site.open_cluster()
    nodes.upgrade()
    positions = {name: it["position"] for name, it in listed(nodes).items()}
    assert positions == stored["positions"], f"the positions are {positions}, but were {stored['positions']}"
    for source in SOURCES:
        check_viewers(nodes, source, "ann", "bob")
    check_json(site, nodes)
    check_postgres(nodes, stored["system_identifier"])
    with broker(site, is_new=False):
        check_continues(nodes, "kafka", f"kafka://{KAFKA_ADDRESS}")
    check_scim(nodes, stored["scim_ids"])
    nodes.check_all_records()
