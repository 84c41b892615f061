"""The rule for all faults, and the node and the network in which it is checked.

During a fault, Tom's access is revoked. Within the stated time he is denied, or the status is unhealthy; under a maximum silence,
no check allows him. When the fault ends, he is denied and the status is healthy, without a restart.

Where a source has bans, the rule has a second half: a user who is banned in every state of the database is never allowed.
"""

import json
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.cluster import Cluster
from harness.processes import wait_for

# In seconds. The first is what docs/integrate/connectors.md states.
STATED_TIME, MAX_SILENCE, PATIENCE = 60, 15, 150
# The manual's choice. A source on a standby takes none.
USUAL_LIMIT = "15m"
# How long the rule must go on holding once it holds everywhere: a retry must not make a status healthy again.
STEADY = 12
NAME, OLD, NEW = "server.test", "10.9.0.1", "10.9.0.2"


class BrokenRule(AssertionError):
    pass


@dataclass
class Subject:
    """A source or an output. `allows` is None for a check that fails; `trouble` is empty for a healthy status."""

    name: str
    allows: Callable[[], bool | None]
    trouble: Callable[[], str]
    has_max_silence: bool = False


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


class Site:
    """A node, in a network where NAME leads to the address OLD."""

    def __init__(self, binary: str, home: Path, stack: ExitStack) -> None:
        assert not any(name.startswith("e") for _, name in socket.if_nameindex()), "this needs a network namespace"
        home.mkdir()
        self.binary, self.home, self.stack = binary, home, stack
        self.point_name_at(OLD)
        shell(f"""ip link set lo up; ip link add void type veth peer name void2; ip link set void arp off up
            ip link set void2 up; ip address add 10.9.0.9/24 dev void; mount --bind {home}/hosts /etc/hosts
            for address in {OLD} {NEW}; do ip route add local $address dev lo src 10.9.0.9; done""")
        self.password = self.write("password", "first")
        self.cluster = stack.enter_context(Cluster(home, binary, 1, ["--evaluation-wait-ms=10000", "--request-timeout-ms=30000"]))
        self.cluster.form()
        self.listed: tuple[float, dict[str, Any]] = (0, {})

    def write(self, name: str, text: str) -> str:
        (self.home / name).write_text(text)
        return str(self.home / name)

    def point_name_at(self, address: str) -> None:
        self.write("hosts", f"127.0.0.1 localhost\n{address} {NAME}\n")

    @contextmanager
    def old_address_vanishes(self) -> Iterator[None]:
        """Packets get lost without a reset."""
        shell(f"ip route del local {OLD} dev lo")
        yield
        shell(f"ip route add local {OLD} dev lo src 10.9.0.9")

    def command(self, *words: str) -> str:
        return self.cluster.command(0, *words, "--timeout=60s")

    def failure(self, *words: str) -> str:
        """The message of a command that fails; otherwise empty."""
        command = [self.binary, *words, *self.cluster.connection_flags()]
        ran = subprocess.run(command, env=self.cluster.environment, capture_output=True, text=True, timeout=PATIENCE, check=False)
        return ran.stderr if ran.returncode else ""

    def define(self, *types: str) -> None:
        definitions = "".join(f"definition {name} {{ relation viewer: user\n permission view = viewer }}\n" for name in types)
        self.command("schema", "write", self.write("schema.zed", "definition user {}\n" + definitions))

    def start(self, name: str, *words: str) -> None:
        self.cluster.spawn(name, [self.binary, "connect", *words, *self.cluster.connection_flags()])

    def source_flags(self, name: str, address: str) -> list[str]:
        """The source, its table and its type all have this name."""
        mapping = f'source = "{name}"\n[tables.{name}]\nrelationships = ["{name}:plan#viewer@user:{{who}}"]\n'
        return [self.write(f"{name}.toml", mapping), "--source", address, "--password-file", self.password]

    def follow(self, name: str, address: str, *flags: str, max_silence: str = USUAL_LIMIT) -> Subject:
        self.start(name, "run", *self.source_flags(name, address), f"--max-silence={max_silence}", *flags)
        return Subject(name, lambda: self.allows(name), lambda: self.trouble(name))

    def allows(self, name: str, who: str = "tom") -> bool | None:
        check = {
            "consistency": {"fullyConsistent": True},
            "resource": {"objectType": name, "objectId": "plan"},
            "permission": "view",
            "subject": {"object": {"objectType": "user", "objectId": who}},
        }
        status, answer = self.cluster.post(0, "/v1/permissions/check", check, 30)
        return answer["permissionship"] == "PERMISSIONSHIP_HAS_PERMISSION" if status == 200 else None

    def source(self, name: str) -> Any:
        if time.monotonic() - self.listed[0] > 1:
            lines = self.command("connect", "sources", "list", "--json").splitlines()
            self.listed = (time.monotonic(), {source["name"]: source for source in map(json.loads, lines)})
        return self.listed[1].get(name, {"status": "missing", "trouble": ""})

    def trouble(self, name: str) -> str:
        source = self.source(name)
        return "" if source["status"] == "following" else f"{source['status']}: {source['trouble']}"


def await_healthy(subjects: Sequence[Subject], allows: bool) -> None:
    for subject in subjects:

        def holds(subject: Subject = subject) -> bool:
            return subject.allows() is allows and not subject.trouble()

        wait_for(f"{subject.name} is healthy, and {'allows' if allows else 'denies'} Tom", holds, PATIENCE, 1)


def check_rule(subjects: Sequence[Subject]) -> None:
    """Called right after the revocation. Prints when and how each subject came to obey the rule."""
    since, last_breach, outcomes = time.monotonic(), 0.0, dict[str, str]()
    while (passed := time.monotonic() - since) < max(last_breach + STEADY, MAX_SILENCE + 3):
        for subject in subjects:
            # In this order, since a revocation may arrive in between.
            trouble, allows = subject.trouble(), subject.allows()
            if allows and subject.has_max_silence and passed > MAX_SILENCE:
                raise BrokenRule(f"{subject.name} allows Tom after {passed:.0f} s, beyond its maximum silence")
            if allows is False or trouble:
                outcomes.setdefault(subject.name, f"{passed:.0f} s: {'denied' if allows is False else trouble}")
                continue
            if passed > STATED_TIME:
                raise BrokenRule(f"{subject.name} is healthy after {passed:.0f} s, and does not deny Tom")
            last_breach = passed
            outcomes.pop(subject.name, None)
        time.sleep(2)
    print(*(f"  {name}, {outcome:.200}" for name, outcome in outcomes.items()), sep="\n")


class BanWatch:
    """The second half of the rule, for the users whose names begin with `banned`. An output shows every state of the cluster."""

    def __init__(self, site: Site) -> None:
        self.file = site.home / "states.jsonl"
        site.start("states", "out", "run", site.write("states.toml", 'name = "states"\n'), "--to", str(self.file))
        wait_for("the output has begun", lambda: any(event.get("snapshot") == "end" for event in self.events()), PATIENCE, 0.5)

    def events(self) -> list[Any]:
        lines = self.file.read_text().splitlines(keepends=True) if self.file.exists() else []
        return [json.loads(line) for line in lines if line.endswith("\n")]

    def viewers(self) -> set[str]:
        """Checks all states so far, and returns the viewers of the last one."""
        users: dict[str, set[str]] = {"viewer": set(), "banned": set()}
        for event in self.events():
            for update in event.get("updates", []):
                related = users[update["relationship"]["relation"]]
                change = related.discard if update["operation"] == "delete" else related.add
                change(update["relationship"]["subject"].removeprefix("user:"))
            allowed = [who for who in users["viewer"] - users["banned"] if who.startswith("banned")]
            if allowed and not event.get("more"):
                raise BrokenRule(f"{allowed} are allowed at {event.get('zookie')}")
        return users["viewer"]

    def check(self, last_viewer: str) -> None:
        wait_for(f"the output has {last_viewer}", lambda: last_viewer in self.viewers(), PATIENCE, 0.5)
