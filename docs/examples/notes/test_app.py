"""Tests of the application: python -m unittest

They start `quorate serve-testing`. If the program is not in PATH, QUORATE names it.
"""

import io
import json
import os
import subprocess
import unittest
import uuid
from pathlib import Path
from typing import Any
from unittest import mock

from app import Answer, Notes
from permissions import Permissions


class NotesTest(unittest.TestCase):
    endpoint: str

    @classmethod
    def setUpClass(cls) -> None:
        schema = Path(__file__).with_name("schema.zed")
        program = os.environ.get("QUORATE", "quorate")
        command = [program, "serve-testing", "--client-listen", "127.0.0.1:0", "--load-configs", schema]
        server = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        cls.addClassCleanup(server.communicate)
        cls.addClassCleanup(server.terminate)
        cls.endpoint = server.stdout.readline().split("ready client=")[1].split()[0]

    def setUp(self) -> None:
        # A new key has a store of its own, with the schema and nothing else.
        self.app = Notes(Permissions(self.endpoint, uuid.uuid4().hex, "default"), ":memory:")
        self.addCleanup(self.app.db.close)
        self.ask("ada", "POST /orgs/acme")
        self.ask("ada", "PUT /orgs/acme/members/bob")
        self.ask("ada", "PUT /orgs/acme/members/cleo")
        self.ask("eve", "POST /orgs/globex")
        self.note = self.ask("bob", "POST /orgs/acme/notes", "the plan")[1]["id"]

    def ask(self, user: str, line: str, body: str = "") -> Answer:
        method, target = line.split()
        path, _, query = target.partition("?")
        request: dict[str, Any] = {"REQUEST_METHOD": method, "PATH_INFO": path, "QUERY_STRING": query, "HTTP_X_USER": user}
        request |= {"CONTENT_LENGTH": len(body), "wsgi.input": io.BytesIO(body.encode())}
        start = mock.Mock()
        answer = json.loads(b"".join(self.app(request, start)))
        return int(start.call_args.args[0][:3]), answer

    def test_a_member_reads_a_note_once_it_is_shared(self) -> None:
        self.assertEqual(self.ask("cleo", f"GET /notes/{self.note}")[0], 403)
        self.assertEqual(self.ask("cleo", f"PUT /notes/{self.note}/readers/cleo")[0], 403)
        self.ask("bob", f"PUT /notes/{self.note}/readers/cleo")
        self.assertEqual(self.ask("cleo", f"GET /notes/{self.note}"), (200, {"text": "the plan"}))

    def test_another_tenant_gets_nothing(self) -> None:
        self.assertEqual(self.ask("bob", f"PUT /notes/{self.note}/readers/eve")[0], 200)
        for line in (f"GET /notes/{self.note}", f"DELETE /notes/{self.note}", "POST /orgs/acme/notes",
                     "PUT /orgs/acme/members/eve", "DELETE /orgs/acme/members/bob"):
            self.assertEqual(self.ask("eve", line)[0], 403, line)
        self.assertEqual(self.ask("eve", "POST /orgs/acme")[0], 409)
        self.assertEqual(self.ask("eve", "GET /notes")[1]["notes"], [])

    def test_pages_have_each_note_once_and_the_newest_first(self) -> None:
        notes = [self.note] + [self.ask("bob", "POST /orgs/acme/notes")[1]["id"] for _ in range(2)]
        first = self.ask("bob", "GET /notes?size=2")[1]
        second = self.ask("bob", f"GET /notes?size=2&cursor={first['cursor']}")[1]
        self.assertEqual(first["notes"] + second["notes"], notes[::-1])
        self.assertEqual([len(self.ask(user, "GET /notes")[1]["notes"]) for user in ("ada", "cleo", "eve")], [3, 0, 0])
        self.assertEqual((len(first["notes"]), second["cursor"]), (2, None))

    def test_a_removed_member_loses_even_their_own_notes(self) -> None:
        self.assertEqual(self.ask("ada", "DELETE /orgs/acme/members/bob"), (200, {"enforced": True}))
        self.assertEqual(self.ask("bob", f"GET /notes/{self.note}")[0], 403)
        self.assertEqual(self.ask("ada", f"GET /notes/{self.note}")[0], 200)

    def test_a_crash_between_relationships_and_row_shows_nothing(self) -> None:
        with mock.patch.object(self.app, "db") as db, self.assertRaises(OSError):
            db.execute.side_effect = OSError
            self.ask("bob", "POST /orgs/acme/notes", "lost")
        self.assertTrue(self.app.permissions.allows("bob", "view", f"note:{db.execute.call_args.args[1][0]}"))
        self.assertEqual(self.ask("bob", "GET /notes")[1]["notes"], [self.note])

    def test_a_deleted_note_leaves_no_relationships(self) -> None:
        self.assertEqual(self.ask("bob", f"DELETE /notes/{self.note}")[0], 200)
        self.assertEqual(self.ask("bob", f"GET /notes/{self.note}")[0], 403)
        self.assertFalse(self.app.permissions.allows("ada", "view", f"note:{self.note}"))

    def test_a_request_without_a_valid_user_is_refused(self) -> None:
        for user in ("", "*", "a:b"):
            self.assertEqual(self.ask(user, f"GET /notes/{self.note}")[0], 400, user)
