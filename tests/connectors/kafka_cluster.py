"""The faults of Kafka with three brokers, whose partitions have different leaders. One cluster meets the faults in turn, against
both halves of the rule."""

import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from subprocess import DEVNULL, check_call
from types import MappingProxyType

import kafka_faults
from harness.processes import wait_for
from kafka_faults import BANS, TOPIC, Broker, admin, done, kafka
from rule import NAME, OLD, PATIENCE, Site, await_healthy, check_rule

# The listeners with TLS: the first port, and the name in the certificate. `openssl req -x509` marks a certificate as a CA.
CERTIFICATES = {"othername": (9085, "DNS:elsewhere.test"), "selfsigned": (9086, f"DNS:{NAME},IP:{OLD}")}


class Cluster(Broker):
    nodes = (1, 2, 3)
    replicas = MappingProxyType({TOPIC: [[2, 3], [1, 2]], BANS: [[2, 3], [3, 1]]})

    def __init__(self, site: Site) -> None:
        def make_certificate(name: str, *options: str) -> None:
            files = ["-keyout", f"{name}.key", "-out", f"{name}.crt", "-subj", f"/CN={name}"]
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            check_call(["openssl", "req", "-x509", *key, *files, *options], cwd=site.home, stderr=DEVNULL)
            site.write(f"{name}.pem", "".join((site.home / f"{name}.{part}").read_text() for part in ("key", "crt")))

        make_certificate("ca")
        signed = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        for name, (_, host) in CERTIFICATES.items():
            make_certificate(name, "-addext", f"subjectAltName={host}", *(signed if name == "othername" else []))
        super().__init__(site)

    def listeners(self, node: int) -> dict[str, tuple[str, str]]:
        tls = {name.upper(): ("SSL", f"{self.public}:{port + 10 * node}") for name, (port, _) in CERTIFICATES.items()}
        return super().listeners(node) | tls

    def settings(self, node: int) -> str:
        stores = (f"listener.name.{name}.ssl.keystore.location={self.site.home}/{name}.pem\n" for name in CERTIFICATES)
        return f"""{super().settings(node)}{"".join(stores)}ssl.keystore.type=PEM
            broker.session.timeout.ms=9000\nbroker.heartbeat.interval.ms=500
            unclean.leader.election.enable=true\nunclean.leader.election.interval.ms=2000
            log.retention.check.interval.ms=1000\nlog.initial.task.delay.ms=1000\n"""

    def await_partitions(self, what: str, holds: Callable[[int, int, set[int]], bool]) -> None:
        """Waits until the number, the leader and the replicas in sync of each partition satisfy `holds`."""

        def hold_everywhere() -> bool:
            client = admin.AdminClient(self.client | {"bootstrap.servers": f"{self.local}:9092"})
            try:
                topics = client.list_topics(timeout=5).topics
            except kafka.KafkaException:
                return False
            partitions = [it for topic in self.replicas if topic in topics for it in topics[topic].partitions.values()]
            return len(partitions) == 4 and all(holds(it.id, it.leader, set(it.isrs)) for it in partitions)

        wait_for(what, hold_everywhere, PATIENCE, 1)

    def await_sync(self) -> None:
        self.await_partitions("all replicas are in sync", lambda _, leader, in_sync: leader > 0 and len(in_sync) == 2)

    def await_trouble(self, text: str) -> None:
        wait_for(f"the status says {text!r}", lambda: text in self.site.trouble(TOPIC), PATIENCE, 1)

    def signal_connector(self, which: signal.Signals) -> None:
        self.site.cluster.processes[TOPIC].send_signal(which)

    def send_bans_again(self) -> None:
        """As a snapshot does."""
        self.producer = kafka.Producer(self.client)
        for at, who in enumerate(self.banned):
            self.grant(who, self.producer, at % 2, BANS)

    def set_retention(self, milliseconds: int) -> None:
        entry = admin.ConfigEntry("retention.ms", str(milliseconds), incremental_operation=admin.AlterConfigOpType.SET)
        done(self.admin.incremental_alter_configs([admin.ConfigResource("topic", BANS, incremental_configs=[entry])]))

    def is_empty(self, partition: int) -> bool:
        def offset(spec: object) -> int:
            [listed] = self.admin.list_offsets({kafka.TopicPartition(BANS, partition): spec}).values()
            return int(listed.result(PATIENCE).offset)

        return offset(admin.OffsetSpec.earliest()) == offset(admin.OffsetSpec.latest())


@contextmanager
def no_fault(cluster: Cluster) -> Iterator[Cluster]:
    for at in range(60):
        cluster.add_banned_viewer()
        # Spreads the pairs over many fetches.
        time.sleep(at % 7 * 0.05)
    yield cluster


@contextmanager
def rolling_restart(cluster: Cluster) -> Iterator[Cluster]:
    """Loses nothing, so the connector must not read the topics again."""

    def restart_all() -> None:
        for node in cluster.nodes:
            cluster.processes.stop(node)
            cluster.start(node)
            cluster.await_sync()

    log = cluster.site.cluster.log(TOPIC)
    reloads = log.read_text().count("reading all rows")
    with ThreadPoolExecutor(1) as pool:
        restarted = pool.submit(restart_all)
        while not restarted.done():
            cluster.add_banned_viewer()
            time.sleep(0.5)
        restarted.result()
    yield cluster
    assert log.read_text().count("reading all rows") == reloads


@contextmanager
def unclean_election(cluster: Cluster) -> Iterator[Cluster]:
    """Loses a ban and a revocation that the connector has stored. Their offsets are used again before the connector looks."""
    site, processes = cluster.site, cluster.processes
    cluster.grant("ida", cluster.producer, 0)
    cluster.await_sync()
    processes.processes[3].send_signal(signal.SIGSTOP)
    cluster.await_partitions("broker 3 is left behind", lambda _, leader, in_sync: leader > 0 and 3 not in in_sync)
    cluster.producer = kafka.Producer(cluster.client | {"bootstrap.servers": f"{cluster.local}:9092"})
    for _ in range(2):
        cluster.add_banned_viewer()
    cluster.revoke("ann", 0)
    wait_for("Ann is denied", lambda: site.allows(TOPIC, "ann") is False, PATIENCE, 1)
    cluster.signal_connector(signal.SIGSTOP)
    processes.kill(2)
    processes.processes[3].send_signal(signal.SIGCONT)
    cluster.await_partitions("broker 3 leads", lambda partition, leader, _: leader == 3 or partition == 1 and leader > 0)
    cluster.producer = kafka.Producer(cluster.client)
    cluster.revoke("ida", 0)
    for at in range(4):
        cluster.grant(f"new{at}", cluster.producer, 0)
        cluster.add_banned_viewer()
    cluster.signal_connector(signal.SIGCONT)
    cluster.await_trouble("unclean leader election: 1 rows")
    assert [site.allows(TOPIC, who) for who in ("ann", "ida", "new0")] == [False, False, True]
    yield cluster
    cluster.start(2)
    cluster.await_sync()
    cluster.send_bans_again()


@contextmanager
def deleted_topic(cluster: Cluster) -> Iterator[Cluster]:
    # So many grants that the bans are less than 5% of all rows.
    for at in range(20 * len(cluster.banned) + 100):
        row = f'{{"who": "u{at}"}}'
        cluster.producer.produce(TOPIC, key=row, value=row, partition=1)
    assert cluster.producer.flush(PATIENCE) == 0
    cluster.site.command("connect", "wait", TOPIC, "--time=now")
    done(cluster.admin.delete_topics([BANS]))
    cluster.await_trouble(f"topic {BANS} was deleted")
    yield cluster
    cluster.create(BANS)
    cluster.await_sync()
    cluster.send_bans_again()


@contextmanager
def retention(cluster: Cluster) -> Iterator[Cluster]:
    cluster.signal_connector(signal.SIGSTOP)
    # A fetch that began earlier may still deliver the first.
    for _ in range(2):
        time.sleep(1)
        cluster.grant("unread", cluster.producer, 0, BANS)
    cluster.set_retention(1)
    wait_for("all bans have expired", lambda: cluster.is_empty(0) and cluster.is_empty(1), PATIENCE, 1)
    cluster.set_retention(-1)
    cluster.signal_connector(signal.SIGCONT)
    cluster.await_trouble("start once with --full")
    yield cluster
    cluster.site.cluster.stop(TOPIC)
    cluster.site.start(TOPIC, "run", *cluster.source_flags(), "--full")
    cluster.await_trouble("rows that were not seen are kept")
    cluster.send_bans_again()
    cluster.grant("unread", cluster.producer, 0, BANS)


def check_addresses(cluster: Cluster) -> None:
    """Each mistake in an address gets its remedy, and the remedy works."""

    def failure(address: str) -> str:
        return cluster.site.failure("connect", "check", *cluster.source_flags(f"kafka://{address}"), "--timeout=60s")

    ca, own = (f"sslrootcert={cluster.site.home}/{name}.crt" for name in ("ca", "selfsigned"))
    for address, remedy in {
        f"{NAME}:9095?{ca}": "sslmode=verify-ca",
        f"{NAME}:9095?{ca}&sslmode=verify-ca": "",
        f"{NAME}:9095?{own}&sslmode=verify-ca": "sslrootcert=FILE",
        f"{NAME}:9096?{own}": "",
        f"{NAME}:9096?{ca}": "sslrootcert=FILE",
        f"{NAME}:9096?sslmode=disable": "expect TLS",
        f"{NAME}:9093?sslmode=disable": "name the user",
        f"quorate@{NAME}:9093?{ca}": "sslmode=disable",
    }.items():
        message = failure(address)
        assert remedy in message and bool(message) == bool(remedy), f"{address}: {message}"


Fault = Callable[[Cluster], AbstractContextManager[Broker]]
LOSSES: dict[str, Fault] = {
    "no-fault": no_fault,
    "rolling-restart": rolling_restart,
    "unclean-election": unclean_election,
    "deleted-topic": deleted_topic,
    "retention": retention,
}
# A moved name needs a second cluster.
OUTAGES: dict[str, Fault] = {name: fault for name, fault in kafka_faults.FAULTS.items() if name != "moved-name"}


def run(faults: dict[str, Fault], site: Site) -> None:
    cluster = Cluster(site)
    subjects, bans = cluster.follow()
    if faults is OUTAGES:
        check_addresses(cluster)
    for name, fault in faults.items():
        print(name, flush=True)
        cluster.grant("tom", cluster.producer, 0)
        await_healthy(subjects, True)
        with fault(cluster):
            cluster.revoke("tom", 0)
            check_rule(subjects)
        cluster.add_banned_viewer()
        await_healthy(subjects, False)
        bans.check(cluster.banned[-1])


CASES: dict[str, Callable[[Site], None]] = {
    "kafka-cluster-losses": partial(run, LOSSES),
    "kafka-cluster-outages": partial(run, OUTAGES),
}
