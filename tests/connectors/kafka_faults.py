"""The faults of Kafka. After each, the topic is read again, which must not bring back a deleted row."""

import json
import os
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from importlib import import_module
from typing import Any

from harness.processes import Processes, wait_for
from rule import NAME, NEW, OLD, PATIENCE, Site, await_healthy, check_rule

# The type checker runs without this package.
kafka, admin = import_module("confluent_kafka"), import_module("confluent_kafka.admin")
TOPIC, URL = "grants", f"kafka://quorate@{NAME}:9093?sslmode=disable"


def done(futures: dict[Any, Any]) -> None:
    for future in futures.values():
        future.result(PATIENCE)


class Broker:
    """Has the rows of Tom, Ann and Bob. The test reaches it at `local`, and the connector logs in at `public`."""

    def __init__(self, site: Site, local: str = "127.0.0.1", public: str = OLD) -> None:
        self.site, listeners = site, f"PLAINTEXT://{local}:9092,SASL_PLAINTEXT://{public}:9093"
        login = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
        settings = f"""process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@{local}:9094
            listeners={listeners},CONTROLLER://{local}:9094\nadvertised.listeners={listeners}
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT
            controller.listener.names=CONTROLLER\nlog.dirs={site.home}/{public}\nlog.cleaner.dedupe.buffer.size=4000000
            transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\ntransaction.state.log.num.partitions=1
            sasl.enabled.mechanisms=SCRAM-SHA-512\nlistener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config={login}
            authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS"""
        file = site.write(f"{public}.properties", settings)
        java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", f"{os.environ['KAFKA_JARS']}/*"]
        processes = site.stack.enter_context(Processes(site.home, f"kafka-{public}"))
        processes.spawn("format", [*java, "kafka.tools.StorageTool", "format", "-t", "cXVvcmF0ZS1xdW9yYXRlLQ", "-c", file])
        assert processes.processes["format"].wait(PATIENCE) == 0
        processes.spawn("broker", [*java, "kafka.Kafka", file])
        processes.await_output("broker", "Kafka Server started", PATIENCE)
        self.client = {"bootstrap.servers": f"{local}:9092", "log_level": 0, "enable.metrics.push": False}
        self.admin, self.producer = admin.AdminClient(self.client), kafka.Producer(self.client)
        self.set_password("first")
        done(self.admin.create_acls([self.right("READ"), self.right("DESCRIBE")]))
        done(self.admin.create_topics([admin.NewTopic(TOPIC, 2, 1)]))
        for who in "tom", "ann", "bob":
            self.grant(who, self.producer, 0)

    def set_password(self, password: str) -> None:
        how = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
        done(self.admin.alter_user_scram_credentials([admin.UserScramCredentialUpsertion("quorate", how, password.encode(), b"s")]))

    def right(self, operation: str, kind: Any = admin.AclBinding) -> Any:
        topic = admin.ResourceType.TOPIC, TOPIC, admin.ResourcePatternType.LITERAL
        return kind(*topic, "User:quorate", "*", admin.AclOperation[operation], admin.AclPermissionType.ALLOW)

    def grant(self, who: str, producer: Any, partition: int) -> None:
        row = json.dumps({"who": who})
        producer.produce(TOPIC, key=row, value=row, partition=partition)
        assert producer.flush(PATIENCE) == 0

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
    site.define(TOPIC)
    subjects = [site.follow(TOPIC, URL)]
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
    site.command("connect", "run", *site.source_flags(TOPIC, URL), "--reconcile", "--once")
    assert [site.allows(TOPIC, who) for who in ("tom", "bob", "ann", "ida")] == [False, False, True, True]
