"""Notes for several tenants: the texts are in SQLite, and Quorate decides who may see them. See docs/start/tutorial.md.

Environment: QUORATE_ENDPOINT, QUORATE_KEY and QUORATE_STORE as for the `quorate` command; PORT; NOTES_DATABASE.
"""

import json
import os
import sqlite3
import uuid
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl
from wsgiref.simple_server import make_server

from quorate_client import (
    Client,
    Denied,
    InvalidRequest,
    NotEnforced,
    PreconditionFailed,
    QuorateError,
    matching,
    must_not_exist,
    touch,
)

Answer = tuple[int, dict[str, Any]]
STATUS_OF_ERROR = {InvalidRequest: 400, PreconditionFailed: 409}
# The relations that the table has as columns, and the names of those columns.
COLUMNS = {"org": "org", "owner": "owner"}


class Notes:
    def __init__(self, quorate: Client, database: str) -> None:
        self.quorate = quorate
        self.db = sqlite3.connect(database, isolation_level=None)
        self.db.execute("""CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
            org TEXT NOT NULL, owner TEXT NOT NULL, text TEXT NOT NULL, zookie TEXT NOT NULL)""")

    def create(self, user: str, org: str, text: str) -> Answer:
        self.quorate.authorize(("organization", org), "enter", ("user", user))
        note = uuid.uuid4().hex
        # Relationships first, then the row. A crash in between leaves relationships of an id that is never used again.
        relationships = [touch(("note", note), "org", ("organization", org)), touch(("note", note), "owner", ("user", user))]
        zookie = self.quorate.write(relationships)
        self.db.execute("INSERT INTO notes VALUES (NULL, ?, ?, ?, ?, ?)", [note, org, user, text, zookie])
        return 201, {"id": note}

    def read(self, user: str, note: str) -> Answer:
        if not (row := self.db.execute("SELECT text, zookie FROM notes WHERE id = ?", [note]).fetchone()):
            raise Denied("there is no such note")
        text, zookie = row
        self.quorate.authorize(("note", note), "view", ("user", user), at_least=zookie)
        return 200, {"text": text}

    def newest(self, user: str, size: int, before: float) -> Answer:
        visible = self.quorate.filter("note", "view", ("user", user), dialect="sqlite", columns=COLUMNS)
        notes = f"(SELECT * FROM notes WHERE {visible.condition}) AS notes"
        query = f"SELECT id, number FROM {notes} WHERE number < ? ORDER BY number DESC LIMIT ?"
        rows = self.db.execute(query, [*visible.parameters, before, size]).fetchall()
        return 200, {"notes": [note for note, _ in rows], "cursor": rows[-1][1] if len(rows) == size else None}

    def remove_member(self, org: str, member: str) -> Answer:
        try:
            self.quorate.revoke(("organization", org), "member", ("user", member))
        except NotEnforced:
            # The deletion is stored, but the deadline came before every node and edge had it.
            return 202, {"enforced": False}
        return 200, {"enforced": True}

    def route(self, user: str, method: str, path: list[str], query: dict[str, str], body: str) -> Answer:
        match method, path:
            case "POST", ["orgs", org]:
                is_new = must_not_exist(matching(("organization", org)))
                self.quorate.write([touch(("organization", org), "admin", ("user", user))], preconditions=[is_new])
                return 201, {}
            case "PUT", ["orgs", org, "members", member]:
                self.quorate.authorize(("organization", org), "manage", ("user", user))
                self.quorate.grant(("organization", org), "member", ("user", member))
                return 200, {}
            case "DELETE", ["orgs", org, "members", member]:
                self.quorate.authorize(("organization", org), "manage", ("user", user))
                return self.remove_member(org, member)
            case "POST", ["orgs", org, "notes"]:
                return self.create(user, org, body)
            case "GET", ["notes"]:
                return self.newest(user, min(max(1, int(query.get("size", 20))), 1000), float(query.get("cursor", "inf")))
            case "GET", ["notes", note]:
                return self.read(user, note)
            case "PUT", ["notes", note, "readers", reader]:
                self.quorate.authorize(("note", note), "edit", ("user", user))
                zookie = self.quorate.grant(("note", note), "reader", ("user", reader))
                self.db.execute("UPDATE notes SET zookie = ? WHERE id = ?", [zookie, note])
                return 200, {}
            case "DELETE", ["notes", note]:
                self.quorate.authorize(("note", note), "edit", ("user", user))
                # The opposite order of `create`, for the same reason. Without the row, nobody can read the note.
                self.db.execute("DELETE FROM notes WHERE id = ?", [note])
                self.quorate.delete_object(("note", note), wait=False)
                return 200, {}
        return 404, {"error": "no such path"}

    def __call__(self, request: dict[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
        try:
            # The header stands in for your login: a real application never lets callers say who they are.
            user = request.get("HTTP_X_USER", "")
            body = request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0)).decode()
            path, query = request["PATH_INFO"].strip("/").split("/"), dict(parse_qsl(request["QUERY_STRING"]))
            status, answer = self.route(user, request["REQUEST_METHOD"], path, query, body)
        except Denied:
            status, answer = 403, {"error": "denied"}
        except QuorateError as error:
            # An error never allows anything.
            status, answer = STATUS_OF_ERROR.get(type(error), 503), {"error": str(error)}
            if status == 503:
                answer["hint"] = "see `quorate cluster status`"
        except ValueError:
            status, answer = 400, {"error": "malformed request"}
        start(f"{status} {HTTPStatus(status).phrase}", [("Content-Type", "application/json")])
        return [json.dumps(answer).encode() + b"\n"]


if __name__ == "__main__":
    notes = Notes(Client.from_env(), os.environ.get("NOTES_DATABASE", "notes.db"))
    server = make_server("127.0.0.1", int(os.environ.get("PORT", "8000")), notes)
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
