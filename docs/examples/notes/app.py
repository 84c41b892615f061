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

import grpc
from permissions import Permissions

Answer = tuple[int, dict[str, Any]]
STATUS_OF_ERROR = {grpc.StatusCode.INVALID_ARGUMENT: 400, grpc.StatusCode.FAILED_PRECONDITION: 409}


class Notes:
    def __init__(self, permissions: Permissions, database: str) -> None:
        self.permissions = permissions
        self.db = sqlite3.connect(database, isolation_level=None)
        self.db.execute("""CREATE TABLE IF NOT EXISTS notes (number INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT NOT NULL UNIQUE,
            org TEXT NOT NULL, owner TEXT NOT NULL, text TEXT NOT NULL, zookie TEXT NOT NULL)""")

    def require(self, user: str, permission: str, resource: str, zookie: str | None = None) -> None:
        if not self.permissions.allows(user, permission, resource, zookie):
            raise PermissionError

    def row(self, note: str) -> tuple[str, str] | None:
        return self.db.execute("SELECT text, zookie FROM notes WHERE id = ?", [note]).fetchone()

    def create(self, user: str, org: str, text: str) -> Answer:
        self.require(user, "enter", f"organization:{org}")
        note = uuid.uuid4().hex
        # Relationships first, then the row. A crash in between leaves relationships of an id that is never used again.
        relationships = [(f"note:{note}", "org", f"organization:{org}"), (f"note:{note}", "owner", f"user:{user}")]
        zookie = self.permissions.grant(relationships)
        self.db.execute("INSERT INTO notes VALUES (NULL, ?, ?, ?, ?, ?)", [note, org, user, text, zookie])
        return 201, {"id": note}

    def read(self, user: str, note: str) -> Answer:
        if not (row := self.row(note)):
            raise PermissionError
        text, zookie = row
        self.require(user, "view", f"note:{note}", zookie)
        return 200, {"text": text}

    def newest(self, user: str, size: int, before: float) -> Answer:
        condition, parameters = self.permissions.visible_notes(user)
        query = f"SELECT id, number FROM notes WHERE {condition} AND number < ? ORDER BY number DESC LIMIT ?"
        rows = self.db.execute(query, [*parameters, before, size]).fetchall()
        return 200, {"notes": [note for note, _ in rows], "cursor": rows[-1][1] if len(rows) == size else None}

    def route(self, user: str, method: str, path: list[str], query: dict[str, str], body: str) -> Answer:
        match method, path:
            case "POST", ["orgs", org]:
                self.permissions.grant([(f"organization:{org}", "admin", f"user:{user}")], if_new=f"organization:{org}")
                return 201, {}
            case "PUT", ["orgs", org, "members", member]:
                self.require(user, "manage", f"organization:{org}")
                self.permissions.grant([(f"organization:{org}", "member", f"user:{member}")])
                return 200, {}
            case "DELETE", ["orgs", org, "members", member]:
                self.require(user, "manage", f"organization:{org}")
                enforced = self.permissions.revoke([(f"organization:{org}", "member", f"user:{member}")])
                return 200 if enforced else 202, {"enforced": enforced}
            case "POST", ["orgs", org, "notes"]:
                return self.create(user, org, body)
            case "GET", ["notes"]:
                return self.newest(user, min(max(1, int(query.get("size", 20))), 1000), float(query.get("cursor", "inf")))
            case "GET", ["notes", note]:
                return self.read(user, note)
            case "PUT", ["notes", note, "readers", reader]:
                self.require(user, "edit", f"note:{note}")
                zookie = self.permissions.grant([(f"note:{note}", "reader", f"user:{reader}")])
                self.db.execute("UPDATE notes SET zookie = ? WHERE id = ?", [zookie, note])
                return 200, {}
            case "DELETE", ["notes", note]:
                self.require(user, "edit", f"note:{note}")
                # The opposite order of `create`, for the same reason.
                self.db.execute("DELETE FROM notes WHERE id = ?", [note])
                self.permissions.forget(f"note:{note}")
                return 200, {}
        return 404, {"error": "no such path"}

    def __call__(self, request: dict[str, Any], start: Callable[..., Any]) -> Iterable[bytes]:
        try:
            # The header stands in for your login: a real application never lets callers say who they are.
            user = request.get("HTTP_X_USER", "")
            body = request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0)).decode()
            path, query = request["PATH_INFO"].strip("/").split("/"), dict(parse_qsl(request["QUERY_STRING"]))
            status, answer = self.route(user, request["REQUEST_METHOD"], path, query, body)
        except PermissionError:
            status, answer = 403, {"error": "denied"}
        except ValueError:
            status, answer = 400, {"error": "malformed request"}
        except grpc.RpcError as error:
            # An error never allows anything.
            status, answer = STATUS_OF_ERROR.get(error.code(), 503), {"error": error.details()}
            if status == 503:
                answer["hint"] = "see `quorate cluster status`"
        start(f"{status} {HTTPStatus(status).phrase}", [("Content-Type", "application/json")])
        return [json.dumps(answer).encode() + b"\n"]


if __name__ == "__main__":
    setting = os.environ.get
    endpoints = setting("QUORATE_ENDPOINT", "127.0.0.1:50051,127.0.0.1:50052,127.0.0.1:50053")
    quorate = Permissions(endpoints, setting("QUORATE_KEY", "quorate-dev"), setting("QUORATE_STORE", "notes"))
    server = make_server("127.0.0.1", int(setting("PORT", "8000")), Notes(quorate, setting("NOTES_DATABASE", "notes.db")))
    print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
