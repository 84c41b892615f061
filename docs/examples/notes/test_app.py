"""Tests of the application: python -m pytest

The fixture `quorate` comes with the package. It starts `quorate serve-testing`; if that is not in PATH, QUORATE names it.
"""

import io
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from app import Answer, Notes
from quorate_client import Client


def ask(app: Notes, user: str, line: str, body: str = "") -> Answer:
    method, target = line.split()
    path, _, query = target.partition("?")
    request: dict[str, Any] = {"REQUEST_METHOD": method, "PATH_INFO": path, "QUERY_STRING": query, "HTTP_X_USER": user}
    request |= {"CONTENT_LENGTH": len(body), "wsgi.input": io.BytesIO(body.encode())}
    start = mock.Mock()
    answer = json.loads(b"".join(app(request, start)))
    return int(start.call_args.args[0][:3]), answer


@pytest.fixture
def app(quorate: Client) -> Iterator[Notes]:
    quorate.write_schema(Path(__file__).with_name("schema.zed").read_text())
    app = Notes(quorate, ":memory:")
    ask(app, "ada", "POST /orgs/acme")
    ask(app, "ada", "PUT /orgs/acme/members/bob")
    ask(app, "ada", "PUT /orgs/acme/members/cleo")
    ask(app, "eve", "POST /orgs/globex")
    yield app
    app.db.close()


@pytest.fixture
def note(app: Notes) -> str:
    return ask(app, "bob", "POST /orgs/acme/notes", "the plan")[1]["id"]


def test_a_member_reads_a_note_once_it_is_shared(app: Notes, note: str) -> None:
    assert ask(app, "cleo", f"GET /notes/{note}")[0] == 403
    assert ask(app, "cleo", f"PUT /notes/{note}/readers/cleo")[0] == 403
    ask(app, "bob", f"PUT /notes/{note}/readers/cleo")
    assert ask(app, "cleo", f"GET /notes/{note}") == (200, {"text": "the plan"})


def test_another_tenant_gets_nothing(app: Notes, note: str) -> None:
    assert ask(app, "bob", f"PUT /notes/{note}/readers/eve")[0] == 200
    for line in (f"GET /notes/{note}", f"DELETE /notes/{note}", "POST /orgs/acme/notes",
                 "PUT /orgs/acme/members/eve", "DELETE /orgs/acme/members/bob"):
        assert ask(app, "eve", line)[0] == 403, line
    assert ask(app, "eve", "POST /orgs/acme")[0] == 409
    assert ask(app, "eve", "GET /notes")[1]["notes"] == []


def test_pages_have_each_note_once_and_the_newest_first(app: Notes, note: str) -> None:
    notes = [note] + [ask(app, "bob", "POST /orgs/acme/notes")[1]["id"] for _ in range(2)]
    first = ask(app, "bob", "GET /notes?size=2")[1]
    second = ask(app, "bob", f"GET /notes?size=2&cursor={first['cursor']}")[1]
    assert first["notes"] + second["notes"] == notes[::-1]
    assert [len(ask(app, user, "GET /notes")[1]["notes"]) for user in ("ada", "cleo", "eve")] == [3, 0, 0]
    assert (len(first["notes"]), second["cursor"]) == (2, None)


def test_a_removed_member_loses_even_their_own_notes(app: Notes, note: str) -> None:
    assert ask(app, "ada", "DELETE /orgs/acme/members/bob") == (200, {"enforced": True})
    assert ask(app, "bob", f"GET /notes/{note}")[0] == 403
    assert ask(app, "ada", f"GET /notes/{note}")[0] == 200


def test_a_crash_between_relationships_and_row_shows_nothing(app: Notes, note: str) -> None:
    with mock.patch.object(app, "db") as db, pytest.raises(OSError):
        db.execute.side_effect = OSError
        ask(app, "bob", "POST /orgs/acme/notes", "lost")
    assert app.quorate.check(("note", db.execute.call_args.args[1][0]), "view", "user:bob")
    assert ask(app, "bob", "GET /notes")[1]["notes"] == [note]


def test_a_deleted_note_leaves_no_relationships(app: Notes, note: str) -> None:
    assert ask(app, "bob", f"DELETE /notes/{note}")[0] == 200
    assert ask(app, "bob", f"GET /notes/{note}")[0] == 403
    assert not app.quorate.check(("note", note), "view", "user:ada")


def test_a_request_without_a_valid_user_is_refused(app: Notes, note: str) -> None:
    for user in ("", "*", "a:b"):
        assert ask(app, user, f"GET /notes/{note}")[0] == 400, user
