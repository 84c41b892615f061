"""The faults of Kafka. After each, the topic is read again, which must not bring back a deleted row."""

import json
import os
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from importlib import import_module
from types import MappingProxyType
from typing import Any

from harness.processes import Processes, wait_for
from rule import NAME, NEW, OLD, PATIENCE, USUAL_LIMIT, BanWatch, Site, Subject, await_healthy, check_rule

# The type checker runs without this package.
kafka, admin = import_module("confluent_kafka"), import_module("confluent_kafka.admin")
TOPIC, BANS = "grants", "vetoes"
SCHEMA = f"""definition user {{}}
    definition {TOPIC} {{ relation viewer: user\n relation banned: user\n permission view = viewer - banned }}"""
MAPPING = f"""source = "{TOPIC}"
    tables.{TOPIC}.relationships = ["{TOPIC}:plan#viewer@user:{{who}}"]
    tables.{BANS}.relationships = ["{TOPIC}:plan#banned@user:{{who}}"]"""
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]


def done(futures: dict[Any, Any]) -> None:
    for future in futures.values():
        future.result(PATIENCE)


class Broker:
    """Has the rows of Tom, Ann and Bob, and of some banned users. The test reaches it at `local`, and the connector logs in at
    `public`. Node 1 is also the controller."""

    nodes: Sequence[int] = (1,)
    # The replicas of each partition.
    replicas: Mapping[str, list[list[int]]] = MappingProxyType({TOPIC: [[1], [1]], BANS: [[1], [1]]})

    def __init__(self, site: Site, local: str = "127.0.0.1", public: str = OLD) -> None:
        self.site, self.local, self.public = site, local, public
        self.java = [*JAVA, "-cp", f"{os.environ['KAFKA_JARS']}/*"]
        self.processes = site.stack.enter_context(Processes(site.home, f"kafka-{public}"))
        self.files = {node: site.write(f"{public}-{node}.properties", self.settings(node)) for node in self.nodes}
        for node, file in self.files.items():
            tool = ["kafka.tools.StorageTool", "format", "-t", "cXVvcmF0ZS1xdW9yYXRlLQ", "-c", file]
            self.processes.spawn(node, [*self.java, *tool])
        assert all(self.processes.processes[node].wait(PATIENCE) == 0 for node in self.nodes)
        self.start(*self.nodes)
        addresses = ",".join(f"{local}:{9082 + 10 * node}" for node in self.nodes)
        self.client = {"bootstrap.servers": addresses, "log_level": 0, "enable.metrics.push": False}
        self.admin, self.producer = admin.AdminClient(self.client), kafka.Producer(self.client)
        self.set_password("first")
        rights = [self.right(operation, topic=topic) for operation in ("READ", "DESCRIBE") for topic in self.replicas]
        done(self.admin.create_acls(rights))
        for topic in self.replicas:
            self.create(topic)
        for who in "tom", "ann", "bob":
            self.grant(who, self.producer, 0)
        self.banned: list[str] = []
        for _ in range(2):
            self.add_banned_viewer()

    def listeners(self, node: int) -> dict[str, tuple[str, str]]:
        """The protocols and addresses, by name."""
        return {
            "PLAINTEXT": ("PLAINTEXT", f"{self.local}:{9082 + 10 * node}"),
            "SASL_PLAINTEXT": ("SASL_PLAINTEXT", f"{self.public}:{9083 + 10 * node}"),
        }

    def settings(self, node: int) -> str:
        listeners = ",".join(f"{name}://{address}" for name, (_, address) in self.listeners(node).items())
        protocols = ",".join(f"{name}:{protocol}" for name, (protocol, _) in self.listeners(node).items())
        role, controller = (",controller", f",CONTROLLER://{self.local}:9094") if node == 1 else ("", "")
        login = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        return f"""process.roles=broker{role}\nnode.id={node}\ncontroller.quorum.voters=1@{self.local}:9094
            listeners={listeners}{controller}\nadvertised.listeners={listeners}
            listener.security.protocol.map={protocols},CONTROLLER:PLAINTEXT\nauto.create.topics.enable=false
            controller.listener.names=CONTROLLER\nlog.dirs={self.site.home}/{self.public}-{node}
            log.cleaner.dedupe.buffer.size=4000000
            transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1
            sasl.enabled.mechanisms=SCRAM-SHA-512\nlistener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config={login}
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS\n"""

    def start(self, *nodes: int) -> None:
        for node in nodes:
            self.processes.spawn(node, [*self.java, "kafka.Kafka", self.files[node]])
        for node in nodes:
            self.processes.await_output(node, "Kafka Server started", 2 * PATIENCE)

    def create(self, topic: str) -> None:
        done(self.admin.create_topics([admin.NewTopic(topic, 2, replica_assignment=self.replicas[topic])]))

    def set_password(self, password: str) -> None:
        how = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
        done(self.admin.alter_user_scram_credentials([admin.UserScramCredentialUpsertion("quorate", how, password.encode(), b"s")]))

    def right(self, operation: str, kind: Any = admin.AclBinding, topic: str = TOPIC) -> Any:
        resource = admin.ResourceType.TOPIC, topic, admin.ResourcePatternType.LITERAL
        return kind(*resource, "User:quorate", "*", admin.AclOperation[operation], admin.AclPermissionType.ALLOW)

    def grant(self, who: str, producer: Any, partition: int, topic: str = TOPIC) -> None:
        row, errors = json.dumps({"who": who}), list[Any]()
        producer.produce(topic, key=row, value=row, partition=partition, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(PATIENCE) == 0 and errors == [None], errors

    def add_banned_viewer(self) -> None:
        """The ban is acknowledged before the grant is sent."""
        who = f"banned{len(self.banned)}"
        self.grant(who, self.producer, len(self.banned) % 2, BANS)
        self.banned.append(who)
        self.grant(who, self.producer, 1)

    def source_flags(self, address: str = "") -> list[str]:
        brokers = ",".join(f"{NAME}:{9083 + 10 * node}" for node in self.nodes)
        address = address or f"kafka://quorate@{brokers}?sslmode=disable"
        return [self.site.write(f"{TOPIC}.toml", MAPPING), "--source", address, "--password-file", self.site.password]

    def follow(self) -> tuple[list[Subject], BanWatch]:
        site = self.site
        site.command("schema", "write", site.write("schema.zed", SCHEMA))
        bans = BanWatch(site)
        site.start(TOPIC, "run", *self.source_flags(), f"--max-silence={USUAL_LIMIT}")
        return [Subject(TOPIC, lambda: site.allows(TOPIC), lambda: site.trouble(TOPIC))], bans

    def revoke(self, who: str, partition: int, seconds_ago: int = 0) -> None:
        sent = int((time.time() - seconds_ago) * 1000)
        self.producer.produce(TOPIC, key=json.dumps({"who": who}), partition=partition, timestamp=sent)
        assert self.producer.flush(PATIENCE) == 0


# Yields the broker that gets the revocation.
Fault = Callable[[Broker], AbstractContextManager[Broker]]


@contextmanager
def lost_rights(broker: Broker, *operations: str) -> Iterator[Broker]:
    done(broker.admin.delete_acls([broker.right(operation, admin.AclBindingFilter) for operation in operations]))
    # A fetch that began earlier is still served.
    broker.grant("eve", broker.producer, 0)
    yield broker
    done(broker.admin.create_acls([broker.right(operation) for operation in operations]))


@contextmanager
def rotated_password(broker: Broker) -> Iterator[Broker]:
    broker.set_password("second")
    yield broker
    wait_for("the refused login shows", lambda: "the check of the address" in broker.site.trouble(TOPIC), PATIENCE, 1)
    broker.site.write("password", "second")


@contextmanager
def open_transaction(broker: Broker) -> Iterator[Broker]:
    other = kafka.Producer(broker.client | {"transactional.id": "other", "transaction.timeout.ms": 600_000})
    other.init_transactions(PATIENCE)
    other.begin_transaction()
    broker.grant("eve", other, 0)
    assert broker.site.failure("connect", "wait", TOPIC, "--time=now", "--timeout=6s")
    yield broker
    assert broker.site.source(TOPIC)["behind"] == 2
    other.abort_transaction(PATIENCE)


@contextmanager
def vanished(broker: Broker) -> Iterator[Broker]:
    with broker.site.old_address_vanishes():
        yield broker


@contextmanager
def moved_name(broker: Broker) -> Iterator[Broker]:
    other = Broker(broker.site, "127.0.0.2", NEW)
    broker.site.point_name_at(NEW)
    yield other


FAULTS: dict[str, Fault] = {
    "open-transaction": open_transaction,
    "lost-read": lambda broker: lost_rights(broker, "READ"),
    "lost-describe": lambda broker: lost_rights(broker, "READ", "DESCRIBE"),
    "rotated-password": rotated_password,
    "vanished": vanished,
    "moved-name": moved_name,
}


def run(fault: Fault, site: Site) -> None:
    broker = Broker(site)
    subjects, bans = broker.follow()
    await_healthy(subjects, True)
    with fault(broker) as broker:
        broker.revoke("tom", 0)
        check_rule(subjects)
    await_healthy(subjects, False)

    # In the topic, Bob's row looks newer than its deletion in another partition, as if compaction had removed that deletion.
    broker.revoke("bob", 1, seconds_ago=3600)
    site.command("connect", "wait", TOPIC, "--time=now")
    assert site.allows(TOPIC, "bob") is False
    site.cluster.stop(TOPIC)
    broker.grant("ida", broker.producer, 1)
    site.command("connect", "run", *broker.source_flags(), "--reconcile", "--once")
    assert [site.allows(TOPIC, who) for who in ("tom", "bob", "ann", "ida")] == [False, False, True, True]
    bans.check("ida")
