"""`World`, the steps of the model-based test: each step is applied to a real cluster and to the reference model, and
then the two are compared.
"""

import copy
import json
import shutil
import time
import uuid
import zlib
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from closed_cluster import check_and_open
from cluster_keys import ClusterKeys
from contextual import compare_contextual
from harness import KEY
from lagging_node import revoke_beside_lagging_node
from model import FOREVER, QUERIES, Account, Model, Query, Row, Version, matches, slot, unqualified
from permission_tables import PermissionTables
from providers import CHANGES, CORE, Subject, user_document
from queries import (
    Lists,
    bulk_check,
    compare,
    compare_evaluations,
    compare_second_store,
    compare_state,
    compare_versions,
    reference,
    relationship_message,
    relationship_text,
    stored_relationships,
)
from read_only import promote, refuse_writes
from reader_keys import ReaderKeys
from relation_moves import move_under_traffic
from repetitions import KeyedCalls
from reused_keys import KeyedWrite, write_with_reused_keys
from schema import OPEN_SCHEMA, PEOPLE, PERMISSIONS, ROWS_MAPPING, TABLES, TEAMS, schema_text, scim_mapping
from sequences import Step
from servers import SCIM_TOKEN, Cluster, Json, Postgres, Violation, eventually, request
from silence import CHOICE, await_resync, fall_silent, revoke_in_unfinished_line
from undo_rules import Undo
from versions import compare_listed_versions, listed_versions, note_versions_of_move

DAY_SECONDS = 86_400
LAPSE_SECONDS = 0.2


def rfc3339(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds")


def printed_undo(answer: Json) -> list[str]:
    """The arguments of the command with which a command says that it is taken back."""
    return (answer.get("undo") or "").split()[3:]


@dataclass
class Moment:
    """A time between two steps. `allowed` is `None` once a restore or a move has lost that time."""

    time: str
    allowed: set[Query] | None
    may_be_lost: bool = False


class World:
    def __init__(self, cluster: Cluster, postgres: Postgres, naming: str) -> None:
        self.cluster = cluster
        self.postgres = postgres
        self.model = Model(naming)
        self.groups: dict[str, str] = {}
        self.undo_arguments: list[list[str]] = []  # for each of the model's writes
        self.undos_before_move: list[list[str]] = []
        self.past: list[Moment] = []
        self.states: list[tuple[str, Model]] = []  # of this cluster, each with its zookie
        self.backup: tuple[Model, int] | None = None  # and how many moments it has
        self.replace_flag: list[str] = []  # names the cluster of the latest backup
        self.alarm_key = ""
        self.readers = ReaderKeys(cluster)
        self.cluster_keys = ClusterKeys()
        self.keyed_calls = KeyedCalls(cluster)
        self.tables = PermissionTables(cluster, postgres)
        self.focus = QUERIES[0]
        self.moves = 0

    def start(self) -> None:
        cluster = self.cluster
        self.postgres.reset(TABLES)
        key = cluster.try_run("key", "create", "alarm", "--scope=suspend", "--only-call=suspend=Suspend", "--append-to=keys.toml")
        self.alarm_key = key.stdout.strip()
        self.readers.create()
        cluster.flags += [f"--key-file={cluster.folder}/keys.toml"]
        cluster.form()
        self.cluster_keys.create(cluster)
        self.write_schema(self.model.variant)
        self.create_other_stores()
        cluster.write("scim.token", SCIM_TOKEN)
        cluster.write("idp.toml", scim_mapping(cluster.scim_port, self.model.naming))
        cluster.write("hr.toml", ROWS_MAPPING)
        cluster.write("rules.toml", "")
        self.start_edge_and_connectors()
        for team in TEAMS:
            group = {"schemas": [f"{CORE}:Group"], "displayName": team, "externalId": team}
            self.groups[team] = cluster.scim("POST", "/Groups", group)[1]["id"]

    def create_other_stores(self) -> None:
        cluster = self.cluster
        cluster.run("store", "create", "open")
        cluster.call("/v1/schema/write", {"schema": OPEN_SCHEMA}, {"quorate-store": "open"})
        cluster.run("relationship", "touch", "document:d1#view@user:*", "--store=open")
        cluster.run("store", "create", "mirror")

    def start_edge_and_connectors(self, is_closed: bool = False) -> None:
        cluster = self.cluster
        cluster.run_beside("idp", "connect", "run", "idp.toml", "--name=idp", CHOICE)
        cluster.run_beside("hr", "connect", "run", "hr.toml", "--name=hr", CHOICE, f"--source={self.postgres.url}")
        queries = [f"--permission=document#{permission}" for permission in PERMISSIONS]
        listen = f"--listen=127.0.0.1:{cluster.edge_port}"
        cluster.run_beside("edge", "edge", "run", *queries, listen, "--rules=rules.toml", "--data-dir=edge")
        eventually("SCIM is served", lambda: cluster.scim("GET", "/Users")[0] == 200)
        self.wait_for_rows()
        if is_closed:
            self.cluster_keys.repeat_removals(cluster)
            check_and_open(cluster, self.readers.secrets[-1])
        eventually("the edge is ready", lambda: request(cluster.edge_port, "GET", "/readyz", None, {})[0] == 200)
        self.tables.start()

    def take(self, step: Step) -> None:
        # By the step alone, so that a shorter sequence asks the same.
        choice = zlib.crc32(json.dumps(step).encode())
        before = self.model.allowed()
        self.focus = QUERIES[choice % len(QUERIES)]
        getattr(self, step[0])(*step[1:])
        self.focus = min(before ^ self.model.allowed(), default=self.focus)
        zookie = compare_state(self.cluster, self.model)
        freshness = {"quorate-zookie": zookie} if choice % 2 else {"quorate-consistency": "full"}
        compare_evaluations("edge, before it has confirmed", self.cluster.edge_port, freshness, self.model.allowed())
        compare_contextual(self.cluster, self.model, choice)
        compare_versions(self.cluster, self.model)
        compare_listed_versions(self.cluster, self.model)
        compare_second_store(self.cluster, self.model)
        self.readers.compare()
        self.cluster_keys.compare(self.cluster)
        if not self.cluster.call("/quorate/v1/points/waitenforced", {"zookie": zookie})[0]["enforced"]:
            raise Violation("not enforced", zookie)
        self.past.append(Moment(rfc3339(time.time()), self.model.allowed()))
        self.states.append((zookie, copy.deepcopy(replace(self.model, writes=[]))))
        lists = Lists(self.cluster, self.model, self.focus)
        lists.compare_at_node()
        lists.compare_filter()
        lists.compare_at_edge()
        lists.compare_review()
        self.tables.compare(self.model.relationships(), choice)
        for moment in [self.past[choice % len(self.past)], *self.past[-2:-1]]:
            self.compare_past(moment)

    def compare_past(self, moment: Moment) -> None:
        allowed, answer = bulk_check(self.cluster, moment.time)
        if allowed is not None and moment.allowed is not None:
            compare("the past", allowed, moment.allowed)
        elif allowed != moment.allowed and not moment.may_be_lost:
            raise Violation(
                "a lost time is answered" if moment.allowed is None else "the past failed", f"{moment.time}: {answer}"
            )

    def write(self, touches: list[str], deletions: list[str]) -> None:
        # A request may name each slot once.
        touches = list({slot(touch): touch for touch in touches}.values())
        deletions = sorted({unqualified(deletion) for deletion in deletions if slot(deletion) not in map(slot, touches)})
        operations = [("TOUCH", touch) for touch in touches] + [("DELETE", deletion) for deletion in deletions]
        updates = [{"operation": f"OPERATION_{kind}", "relationship": relationship_message(text)} for kind, text in operations]
        status, [answer] = self.cluster.try_call("/v1/relationships/write", {"updates": updates})
        if status == 200:
            self.model.write(touches, deletions)
            self.undo_arguments.append([answer["writtenAt"]["token"]])
        elif all(map(self.model.accepts, touches + deletions)):
            raise Violation("a write failed", f"{status} {answer}")

    def lapse(self, text: str) -> None:
        """Touches a relationship with an end, and lets that pass."""
        end = time.time() + LAPSE_SECONDS
        relationship = relationship_message(text) | {"optionalExpiresAt": rfc3339(end)}
        update = {"operation": "OPERATION_TOUCH", "relationship": relationship}
        [answer] = self.cluster.call("/v1/relationships/write", {"updates": [update]})
        eventually("the end has passed", lambda: time.time() > end)
        self.model.lapse(text)
        self.undo_arguments.append([answer["writtenAt"]["token"]])

    def toggle_floor(self, name: str) -> None:
        self.cluster.run("floor", *(["unset", name] if name in self.model.floors else ["set", f"{name}=fully-consistent"]))
        self.model.floors ^= {name}

    def delete_by_filter(self, selector: dict[str, str]) -> None:
        answers = self.cluster.run("relationship", "delete", "--yes", *(f"--{flag}={value}" for flag, value in selector.items()))
        self.model.write([], [], selector)
        self.undo_arguments.append(printed_undo(answers[-1]))

    def delete_object(self, name: str) -> None:
        """It is refused if a source has a relationship of the object, and must warn if somebody gains access."""
        selector, before = {"object": name}, self.model.allowed()
        is_owned = any(matches(selector, it) for it in self.model.relationships() - self.model.written)
        ran = self.cluster.try_run("relationship", "delete-object", name, "--yes", "--json")
        if ran.returncode != is_owned or ("RELATION_OWNED" in ran.stderr) != is_owned:
            raise Violation("the deletion of an object", f"{ran}")
        if not is_owned:
            answer = json.loads(ran.stdout)
            self.model.write([], [], selector)
            self.undo_arguments.append(printed_undo(answer))
            if self.model.allowed() - before and not answer["lifted_restrictions"]:
                raise Violation("a ban is lifted without a warning", f"{answer}")

    def set_relation(self, relation: str, touches: list[str]) -> None:
        """`touches` are relationships of `relation`, such as `document:d1#viewer`."""
        touches = list({slot(touch): touch for touch in touches if self.model.accepts(touch)}.values())
        resource, _, name = relation.partition("#")
        subjects = [touch.partition("@")[2] for touch in touches] or ["--clear"]
        [answer] = self.cluster.run("relationship", "set", resource, name, *subjects)
        resource_type, _, resource_id = resource.partition(":")
        self.model.write(touches, [], {"resource-type": resource_type, "resource-id": resource_id, "relation": name})
        self.undo_arguments.append([answer["zookie"]])

    def move_relation(self, layout: int, seed: int) -> None:
        move_under_traffic(self.cluster, layout, seed)

    def import_lines(self, lines: list[str]) -> None:
        if lines := list({unqualified(line): line for line in lines if self.model.accepts(line)}.values()):
            answer = self.cluster.run("relationship", "import", self.cluster.write("import.txt", "\n".join(lines)))[-1]
            self.model.write(list({slot(line): line for line in lines}.values()), [])
            self.undo_arguments.append(printed_undo(answer))

    def undo(self, age: int) -> None:
        """Takes back the write that has `age` others after it."""
        index = len(self.model.writes) - 1 - age
        if -len(self.undos_before_move) <= index < 0:
            refused = self.cluster.try_run("relationship", "undo", "--yes", "--json", *self.undos_before_move[index])
            if refused.returncode == 0 or "FOREIGN_ZOOKIE" not in refused.stderr:
                raise Violation("an undo from before a move", f"{refused}")
        if index < 0 or not self.model.writes[index].changed:
            return
        ran = self.cluster.try_run("relationship", "undo", "--yes", "--json", *self.undo_arguments[index])
        *lines, summary = [json.loads(line) for line in ran.stdout.splitlines()] or [{}]
        remaining = ["{resource}#{relation}@{subject}".format_map(line) for line in lines if line["remains"]]
        is_incomplete = remaining or any(line["result"] == "new_access" for line in lines)
        if summary.get("remaining") != len(remaining) or ran.returncode != (1 if summary["undecided"] else 9 if is_incomplete else 0):
            raise Violation("the answer of an undo", f"{ran}")
        self.judge_undo(index, remaining, printed_undo(summary))

    def undo_with_key(self, age: int) -> None:
        """The same by a call that can be repeated later, if one zookie names the write."""
        index = len(self.model.writes) - 1 - age
        if index < 0 or not self.model.writes[index].changed or len(self.undo_arguments[index]) != 1:
            self.undo(age)
            return
        answer = self.keyed_calls.send("/quorate/v1/relationships/undo", {"zookie": self.undo_arguments[index][0]})
        remaining = [relationship_text(it["relationship"]) for it in answer["relationships"] if it["remains"]]
        self.judge_undo(index, remaining, [answer["zookie"]])

    def judge_undo(self, index: int, remaining: list[str], own_undo: list[str]) -> None:
        result = stored_relationships(self.cluster)
        Undo(self.model, index, result, set(map(slot, remaining))).judge()
        self.model.undo(index, result)
        self.undo_arguments.append(own_undo)

    def suspend(self, suspension: list[Json], days: int | None, caller: str) -> None:
        person, origin, all_stores = suspension
        until = int(time.time()) + days * DAY_SECONDS if days else FOREVER
        body = {"subjects": [reference(f"user:{person}")], "reason": "incident", "origin": origin, "allStores": all_stores}
        key = self.alarm_key if caller == "alarm" else KEY
        end = {"until": rfc3339(until)} if days else {}
        path, headers = "/quorate/v1/subjects/suspend", {"Authorization": f"Bearer {key}"}
        if caller == "job":
            # Its key is fixed, so each call must run, and shortens nothing.
            self.cluster.call(path, body | end, headers | {"quorate-idempotency-key": f"suspend-{person}"})
        else:
            self.keyed_calls.send(path, body | end, headers | ({"quorate-may-shorten": "true"} if caller == "operator" or days else {}))
        self.model.suspend((person, origin, all_stores), until, may_resume=caller == "operator")

    def resume(self, number: int) -> None:
        if suspensions := list(self.model.suspensions):
            person, origin, all_stores = suspension = suspensions[number % len(suspensions)]
            body = {"subjects": [reference(f"user:{person}")], "origin": origin, "allStores": all_stores}
            self.keyed_calls.send("/quorate/v1/subjects/resume", body)
            del self.model.suspensions[suspension]

    def repeat_late(self, age: int) -> None:
        self.keyed_calls.repeat(age, self.model)

    def reuse_keys(self, writes: list[KeyedWrite]) -> None:
        write_with_reused_keys(self.cluster, writes)

    def put_row(self, person: str, columns: dict[str, str | None]) -> None:
        self.commit_row(person, columns)
        self.wait_for_rows()

    def put_row_in_silence(self, person: str, columns: dict[str, str | None]) -> None:
        fall_silent(self.cluster, self.postgres, self.model, lambda: self.commit_row(person, columns))
        self.wait_for_rows()

    def silence_provider(self) -> None:
        await_resync(self.cluster)

    def silence_file(self) -> None:
        revoke_in_unfinished_line(self.cluster)

    def commit_row(self, person: str, columns: dict[str, str | None]) -> None:
        values = ", ".join("NULL" if value is None else f"'{value}'" for value in columns.values())
        update = f"UPDATE SET ({', '.join(columns)}) = ({values})"
        self.postgres.sql(f"INSERT INTO people VALUES ('{person}', {values}) ON CONFLICT (id) DO {update}")
        self.model.rows[person] = Row(**columns)

    def delete_row(self, person: str) -> None:
        self.postgres.sql(f"DELETE FROM people WHERE id = '{person}'")
        self.model.rows.pop(person, None)
        self.wait_for_rows()

    def wait_for_rows(self) -> None:
        position = self.postgres.sql("SELECT pg_current_wal_insert_lsn()")

        def have_arrived() -> bool:
            if self.cluster.try_run("connect", "wait", "hr", f"--lsn={position}", "--timeout=2s").returncode == 0:
                return True
            # After a restore, the connector asks before it removes the rows that were deleted since the backup.
            self.cluster.try_run("connect", "sources", "confirm", "hr")
            return False

        eventually("the rows have arrived", have_arrived)

    def provision(self, login: str, external_id: str, roles: list[str]) -> None:
        attributes = {"userName": login, "externalId": external_id}
        status, answer = self.cluster.scim("POST", "/Users", user_document(attributes, True, set(roles)))
        holders = [account for account in self.model.present_accounts() if account.attributes.items() & attributes.items()]
        # A returner has a new login, and replaces its inactive account.
        if status != (409 if any(holder.is_active or holder.attributes["userName"] == login for holder in holders) else 201):
            raise Violation("provisioning", f"{status} {answer}")
        if status == 201:
            for holder in holders:
                holder.is_deleted = True
            self.model.accounts.append(Account(answer["id"], attributes, {attributes[self.model.naming]}, roles=set(roles)))

    def change_account(self, number: int, kind: str, choice: int) -> None:
        if not (accounts := self.model.present_accounts()):
            return
        account = accounts[number % len(accounts)]
        change = CHANGES[kind](Subject(account, self.groups, choice))
        attributes = account.attributes | change.attributes
        logins = [other.attributes["userName"] for other in accounts if other is not account]
        is_conflict = attributes["externalId"] != account.attributes["externalId"] or attributes["userName"] in logins
        status, answer = self.cluster.scim(change.method, change.path, change.body)
        if is_conflict and change.is_active is False:
            account.is_active = False
        elif status != 409 if is_conflict else status >= 300 and not (change.may_be_refused and status == 400):
            raise Violation("the status of SCIM", f"{change}: {status} {answer}")
        elif status < 300:
            account.attributes = attributes
            account.subjects.add(attributes[self.model.naming])
            account.is_deleted = change.method == "DELETE"
            account.is_active = account.is_active if change.is_active is None else change.is_active
            account.teams = account.teams if change.teams is None else change.teams
            if change.roles is not None:
                account.roles = change.roles
                account.primary_role = change.primary_role

    def write_schema(self, variant: str) -> None:
        reason = str(uuid.uuid4())
        status, answer = self.cluster.try_call("/v1/schema/write", {"schema": schema_text(variant)}, {"quorate-reason": reason})
        is_in_the_way = not all(self.model.accepts(relationship, variant) for relationship in self.model.written)
        if (status == 200) == is_in_the_way:
            raise Violation("a change of the schema", f"{status} {answer}")
        if status == 200:
            self.model.variant = variant
            self.model.active_version = listed_versions(self.cluster)[0]["id"]
            self.model.versions.setdefault(self.model.active_version, Version(variant, reason))

    def release(self, age: int = 0) -> None:
        """Lets requests name the listed version that has `age` others after it. At most two versions stay released."""
        listed = self.cluster.run("schema", "versions")
        version = listed[age % len(listed)]["version"]
        self.cluster.run("schema", "release", version)
        self.model.released[version] = self.model.versions[version].variant
        if len(self.model.released) > 2:
            self.retire()

    def retire(self) -> None:
        if oldest := next(iter(self.model.released), None):
            self.cluster.run("schema", "retire", oldest)
            del self.model.released[oldest]

    def revoke_beside_lagging_node(self) -> None:
        revoke_beside_lagging_node(self.cluster, self.model, f"lagging-{len(self.past)}")

    def replace_key(self) -> None:
        self.readers.replace()
        self.cluster_keys.replace(self.cluster)

    def back_up(self) -> None:
        [backup] = self.cluster.run("backup", "create", "--to=backups", *self.replace_flag)
        self.replace_flag = [f"--replace-cluster={backup['lineage']}"]
        self.cluster_keys.note_backup()
        self.backup = (copy.deepcopy(self.model), len(self.past))

    def restore(self) -> None:
        """The node is lost. The database is not, and the edge keeps its folder."""
        if self.backup is None:
            return
        saved, moments = self.backup
        self.cluster.end()
        shutil.rmtree(self.cluster.data(0))
        self.cluster.run("restore", "--from=backups", f"--data-dir={self.cluster.data(0)}")
        self.cluster.start(0)
        self.cluster.wait_for_node()
        self.start_edge_and_connectors(is_closed=True)
        rows = self.model.rows
        self.model = copy.deepcopy(saved)
        self.model.rows = rows
        self.model.writes = []  # their zookies are of the lost cluster
        self.undo_arguments = []
        self.keyed_calls.sent.clear()
        self.states = []
        for moment in self.past[moments:]:
            moment.allowed = None
        # The backup knows the time of its last entry, not how long that state lasted.
        for moment in self.past[:moments]:
            moment.may_be_lost |= moment.allowed == saved.allowed()
        for moment in self.past:
            self.compare_past(moment)

    def restore_store(self, age: int) -> None:
        """The store of `age` steps ago comes back as another one, with the suspensions of then and of today. Floors have no
        history, so a later backup has only today's."""
        if not self.states:
            return
        zookie, then = copy.deepcopy(self.states[-1 - age % len(self.states)])
        for (person, origin), until in self.model.suspension_ends().items():
            then.suspend((person, origin, False), until, may_resume=False)
        then.floors = set(self.model.floors)
        self.cluster.run("backup", "create", "--to=latest")
        self.cluster.run("store", "restore", "default", "--from=latest", f"--at={zookie}", "--as=then")
        restored = self.cluster.in_store("then")
        early = self.cluster.try_run("relationship", "read", "--all", "--store=then", f"--at={self.past[-1].time}")
        if "REVISION_EXPIRED" not in early.stderr:
            raise Violation("a time before a restore is answered", f"{early}")
        compare_versions(restored, then)
        then.forget_history()
        compare_listed_versions(restored, then)
        self.delete_and_restore_copy(compare_state(restored, then), then, PEOPLE[age // 2 % len(PEOPLE)])
        shutil.rmtree(self.cluster.folder / "latest")

    def delete_and_restore_copy(self, zookie: str, copied: Model, person: str) -> None:
        """Somebody is suspended in the copy after a backup, and the copy is deleted. It comes back only with that suspension."""
        self.cluster.run("backup", "create", "--to=latest")
        body = {"subjects": [reference(f"user:{person}")], "reason": "incident", "origin": "last"}
        self.cluster.in_store("then").call("/quorate/v1/subjects/suspend", body)
        copied.suspend((person, "last", False), FOREVER, may_resume=False)
        self.cluster.run("store", "delete", "then", "--yes")
        restore = ["store", "restore", "then", "--from=latest", f"--at={zookie}"]
        if self.cluster.try_run(*restore).returncode != 0:
            self.cluster.run("backup", "create", "--to=latest")
            self.cluster.run(*restore)
        compare_state(self.cluster.in_store("then"), copied)
        self.cluster.run("store", "delete", "then", "--yes")

    def move_store(self) -> None:
        """Runs `store move`. The sequence continues at the new cluster, with the same keys, database and edge directory."""
        old = self.cluster
        self.moves += 1
        new = Cluster(old.binary, old.folder, old.mutant(), f"moved-{self.moves}")
        new.flags, new.scim_port = old.flags, old.scim_port
        command = ["store", "move", "default", f"--to=127.0.0.1:{new.port}"]
        try:
            new.form()
            self.past.append(Moment(rfc3339(time.time()), self.model.allowed()))
            old.run(*command, "--yes", "--switch=true")
            if bulk_check(old)[0] is not None:
                raise Violation("a sealed store answers", "after a move")
            self.cluster = self.readers.cluster = self.keyed_calls.cluster = new
        finally:
            (old if self.cluster is new else new).end()
        self.continue_after_move()

    def continue_after_move(self) -> None:
        """History and backups stay behind."""
        writes = zip(self.model.writes, self.undo_arguments, strict=True)
        self.undos_before_move += [arguments for write, arguments in writes if write.changed]
        self.undo_arguments, self.states, self.backup = [], [], None
        shutil.rmtree(self.cluster.folder / "backups", ignore_errors=True)
        self.model.move()
        note_versions_of_move(self.cluster, self.model)
        # Before a connector can repair anything.
        compare_state(self.cluster, self.model)
        self.create_other_stores()
        self.tables = PermissionTables(self.cluster, self.postgres)
        self.start_edge_and_connectors()
        self.undo(0)
        self.past = [Moment(moment.time, None) for moment in self.past]
        for moment in self.past:
            self.compare_past(moment)

    def move(self) -> None:
        """Runs `migrate` into a read-only store. The sequence continues at the source."""
        source = self.cluster
        self.moves += 1
        environment = {"QUORATE_FROM": f"127.0.0.1:{source.port}", "QUORATE_FROM_KEY": KEY}
        target = Cluster(source.binary, Path(source.folder, f"target-{self.moves}"), environment | source.mutant())
        try:
            target.form()
            target.run("store", "read-only", "default", "--max-silence=15m")
            target.run("migrate", "from-spicedb", "--state=move.json")
            compare_state(target, self.model)
            Lists(target, self.model, self.focus).compare_at_node()
            target.run("migrate", "verify")
            refuse_writes(target, self.model)
            promote(target, self.model)
        finally:
            target.end()
