"""The churn: each round brings new ids, attribute values, suspensions, rows and a store, and ends those of an earlier
round. So the live data stays the same. Every process must answer from the newest round before the next one begins.
Ids also churn in lasting stores beside the default one, whose dead ids must not push any store out of memory.
"""

import hashlib
from collections.abc import Iterable
from typing import Any

from figures import Figures
from harness import wait_for
from harness.processes import Key
from servers import SCHEMA, STEADY_NODE, TABLES, TIMEOUT_SECONDS, Servers

# Sessions of a round, each with a user of its own, except those of Ada. Those of two rounds are live.
SESSIONS, ADAS_SESSIONS, LIVE_ROUNDS = 250, 10, 2
ACCOUNTS, SUSPENSIONS, GUESTS = 20, 5, 10
# The lasting stores take turns to replace all their sessions. Each is far smaller than the eighth of `cache.graph` that a
# node keeps free, so dropping the graph of one makes no room to load it again.
LASTING_STORES, LASTING_STORES_PER_ROUND, LASTING_SESSIONS = 16, 4, 60
# Long ids let a leak exceed the slack within minutes.
ID_LENGTH = 500


def new_id(kind: str, number: int, at: int) -> str:
    """The id of the object `at` of the round `number`. Like UUIDs, ids come in no order."""
    return hashlib.md5(f"{kind} {number} {at}".encode()).hexdigest().ljust(ID_LENGTH, "x")


def reference(kind: str, name: str) -> dict[str, str]:
    return {"objectType": kind, "objectId": name}


def update(operation: str, resource: dict[str, str], relation: str, subject: dict[str, str]) -> dict[str, Any]:
    relationship = {"resource": resource, "relation": relation, "subject": {"object": subject}}
    return {"operation": f"OPERATION_{operation}", "relationship": relationship}


def owner(number: int, at: int) -> str:
    return "ada" if at < ADAS_SESSIONS else new_id("owner", number, at)


def sessions(operation: str, number: int) -> list[dict[str, Any]]:
    return [
        update(operation, reference("session", new_id("session", number, at)), "owner", reference("user", owner(number, at)))
        for at in range(SESSIONS if number >= 0 else 0)
    ]


def suspended(number: int) -> list[dict[str, str]]:
    """The last owners of a round."""
    return [reference("user", owner(number, at)) for at in range(SESSIONS - SUSPENSIONS, SESSIONS)]


def adas_sessions(number: int) -> set[str]:
    """What Ada may use after the round `number`."""
    live = range(max(0, number + 1 - LIVE_ROUNDS), number + 1)
    return {new_id("session", each, at) for each in live for at in range(ADAS_SESSIONS)}


def expect(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"{what}: {str(found)[:200]}, not {str(expected)[:200]}")


class Workload:
    def __init__(self, servers: Servers) -> None:
        self.servers = servers
        self.number = -1
        # The live sessions of each lasting store.
        self.lasting: dict[str, list[dict[str, str]]] = {f"lasting-{at}": [] for at in range(LASTING_STORES)}
        for store in self.lasting:
            self.call("/quorate/v1/stores/create", {"name": store}, done_before=409)
            self.call("/v1/schema/write", {"schema": SCHEMA}, store=store)
            self.replace_sessions(store)

    def run_round(self, figures: Figures) -> None:
        self.number += 1
        self.replace_store()
        for at in range(LASTING_STORES_PER_ROUND):
            self.replace_sessions(f"lasting-{(self.number * LASTING_STORES_PER_ROUND + at) % LASTING_STORES}")
        self.check_lasting_stores()
        self.replace_suspensions()
        self.replace_rows()
        with figures.cpu_time(STEADY_NODE, "a write"):
            self.set_attributes()
        zookie = self.write(sessions("TOUCH", self.number) + sessions("DELETE", self.number - LIVE_ROUNDS))
        self.await_zookie(zookie)
        for key in (STEADY_NODE, *self.servers.edges):
            self.verify_answers(key, zookie, figures)
        self.await_tables()

    def call(self, path: str, body: object, done_before: int = 200, **metadata: str) -> Any:
        return self.servers.request(STEADY_NODE, path, body, done_before, **metadata)

    def write(self, updates: Iterable[dict[str, Any]], **metadata: str) -> str:
        return str(self.call("/v1/relationships/write", {"updates": list(updates)}, 200, **metadata)["writtenAt"]["token"])

    def replace_store(self) -> None:
        """Each store has a schema of its own, and a graph in memory."""
        store, relation = f"tenant-{self.number}", f"role_{self.number}"
        self.call("/quorate/v1/stores/create", {"name": store}, done_before=409)
        schema = f"definition user {{}}\ndefinition team {{\n relation {relation}: user\n}}"
        self.call("/v1/schema/write", {"schema": schema}, store=store)
        team, user = reference("team", "a"), reference("user", "ada")
        self.write([update("TOUCH", team, relation, user)], store=store)
        self.call("/v1/permissions/check", {"resource": team, "permission": relation, "subject": {"object": user}}, store=store)
        if self.number > 0:
            self.call("/quorate/v1/stores/delete", {"store": f"tenant-{self.number - 1}"}, done_before=404)

    def replace_sessions(self, store: str) -> None:
        ended, ada = self.lasting[store], reference("user", "ada")
        self.lasting[store] = [reference("session", new_id(store, self.number, at)) for at in range(LASTING_SESSIONS)]
        changes = [("TOUCH", it) for it in self.lasting[store]] + [("DELETE", it) for it in ended]
        self.write((update(operation, session, "owner", ada) for operation, session in changes), store=store)

    def check_lasting_stores(self) -> None:
        """A node keeps only stores in memory that somebody asks."""
        for store, live in self.lasting.items():
            query = {"resource": live[0], "permission": "use", "subject": {"object": reference("user", "ada")}}
            answer = self.call("/v1/permissions/check", query | {"consistency": {"fullyConsistent": True}}, store=store)
            expect(f"round {self.number}, in {store}", answer["permissionship"], "PERMISSIONSHIP_HAS_PERMISSION")

    def await_all_in_memory(self) -> None:
        """All other relationships together are fewer than those of one lasting store, so they cannot hide a missing one."""
        live = LIVE_ROUNDS * SESSIONS + LASTING_STORES * LASTING_SESSIONS

        def are_in_memory() -> bool:
            self.check_lasting_stores()
            return self.servers.metrics_of(STEADY_NODE)["quorate_graph_relationships"] >= live

        wait_for(f"the node has all {live} live sessions in memory", are_in_memory, TIMEOUT_SECONDS, pause=0.5)

    def replace_suspensions(self) -> None:
        self.call("/quorate/v1/subjects/suspend", {"subjects": suspended(self.number), "reason": "churn"})
        if self.number > 0:
            self.call("/quorate/v1/subjects/resume", {"subjects": suspended(self.number - 1)})

    def replace_rows(self) -> None:
        if postgres := self.servers.postgres:
            ids = [(new_id("guest", self.number, at), new_id("session", self.number, at)) for at in range(GUESTS)]
            rows = ", ".join(f"('{guest}', '{session}', {self.number})" for guest, session in ids)
            postgres.sql(f"INSERT INTO guests VALUES {rows}; DELETE FROM guests WHERE round <= {self.number - LIVE_ROUNDS}")

    def set_attributes(self) -> None:
        values = {f"a{at}": self.number * ACCOUNTS + at for at in range(ACCOUNTS)}
        self.write(update("TOUCH", reference("account", name), "used", reference("int", str(it))) for name, it in values.items())

    def await_zookie(self, zookie: str) -> None:
        def is_enforced() -> bool:
            return bool(self.call("/quorate/v1/points/waitenforced", {"zookie": zookie}).get("enforced"))

        wait_for("the edges have the round", is_enforced, TIMEOUT_SECONDS)

    def verify_answers(self, key: Key, zookie: str, figures: Figures) -> None:
        def may_use(number: int, at: int) -> bool:
            session = {"type": "session", "id": new_id("session", number, at)}
            query = {"subject": {"type": "user", "id": owner(number, at)}, "action": {"name": "use"}, "resource": session}
            with figures.cpu_time(key, "a check"):
                return bool(self.servers.request(key, "/access/v1/evaluation", query, zookie=zookie)["decision"])

        where = f"round {self.number}, at {key}"
        expect(f"{where}, a new session", may_use(self.number, ADAS_SESSIONS), True)
        expect(f"{where}, a suspended owner", may_use(self.number, SESSIONS - 1), False)
        expect(f"{where}, an ended session", may_use(self.number - LIVE_ROUNDS, ADAS_SESSIONS), False)
        search = {"subject": {"type": "user", "id": "ada"}, "action": {"name": "use"}, "resource": {"type": "session"}}
        with figures.cpu_time(key, "a list"):
            found = self.servers.request(key, "/access/v1/search/resource", search, zookie=zookie)["results"]
        expect(f"{where}, Ada's sessions", {it["id"] for it in found}, adas_sessions(self.number))

    def await_tables(self) -> None:
        """Waits until the rows have gone through the source, the cluster and the output."""
        if not (postgres := self.servers.postgres):
            return
        guest = new_id("guest", self.number, 0)
        lists = [f"SELECT DISTINCT object_id FROM quorate_sessions.session_use('user:{user}')" for user in ("ada", guest)]
        expected = sorted([*adas_sessions(self.number), new_id("session", self.number, 0)])

        def is_current() -> bool:
            return sorted(postgres.try_sql(" UNION ALL ".join(lists)).stdout.split()) == expected

        wait_for(f"the {TABLES} have round {self.number}", is_current, TIMEOUT_SECONDS, pause=0.2)
