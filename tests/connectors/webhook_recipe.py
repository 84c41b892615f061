"""Runs the manual's receiver of webhooks against an output. After each delivery, its copy must be a state that the store had."""

import json
import re
import runpy
import sqlite3
import threading
from contextlib import chdir
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from rule import Site

MANUAL = Path(__file__).parents[2] / "docs/integrate/outputs.md"


class Receiver(HTTPServer):
    def __init__(self, home: Path) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.deliveries: list[tuple[str, bytes]] = []
        self.home = home

    def apply(self, deliveries: list[tuple[str, bytes]]) -> list[set[str]]:
        """Gives each delivery to a new instance of the recipe, twice. Returns the copy after each."""
        [recipe] = re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL)
        (self.home / "recipe.py").write_text(recipe)
        copies = []
        for delivery in deliveries:
            with chdir(self.home):
                names = runpy.run_path("recipe.py")
            names["receive"](*delivery)
            names["receive"](*delivery)
            database: sqlite3.Connection = names["db"]
            copies.append({"{}#{}@{}".format(*row) for row in database.execute("SELECT * FROM relationships")})
            database.close()
        return copies


class Handler(BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        self.server.deliveries.append((self.headers["webhook-id"], self.rfile.read(int(self.headers["content-length"]))))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def run(site: Site) -> None:
    site.define("page", "note")
    receiver = site.stack.enter_context(Receiver(site.home))
    threading.Thread(target=receiver.serve_forever, daemon=True).start()
    site.stack.callback(receiver.shutdown)
    secret = site.write("secret", "a secret of this test")

    def deliver(settings: str = "") -> list[tuple[str, bytes]]:
        receiver.deliveries = []
        file = site.write("search.toml", f'name = "search"\n{settings}')
        target = f"--to=http://127.0.0.1:{receiver.server_port}/"
        site.command("connect", "out", "run", file, target, f"--secret-file={secret}", "--once")
        return receiver.deliveries

    def many(user: str) -> set[str]:
        return {f"page:{number:0800}#viewer@user:{user}" for number in range(1000)}

    def expect(deliveries: list[tuple[str, bytes]], before: set[str], after: set[str]) -> None:
        assert len(deliveries) > 1, "the case needs several deliveries"
        assert receiver.apply(deliveries) == [before] * (len(deliveries) - 1) + [after]

    first = {"note:a#viewer@user:bob"}
    site.command("relationship", "touch", *first)
    assert receiver.apply(deliver())[-1] == first

    site.command("relationship", "touch", *many("ann"))
    transaction = deliver()
    assert any(event.get("more") for _, body in transaction for event in json.loads(body)["events"])
    expect(transaction, first, first | many("ann"))

    # A snapshot that breaks off changes nothing, and leaves nothing to the next one, which lacks Bob's grant.
    assert receiver.apply(deliver('relations = ["note", "page"]')[:-1])[-1] == first | many("ann")
    site.command("relationship", "delete", *first)
    expect(deliver('relations = ["note#viewer", "page"]'), first | many("ann"), many("ann"))

    site.command("relationship", "delete", *many("ann"))
    expect(deliver('relations = ["note#viewer", "page"]'), many("ann"), set())
    assert receiver.apply(transaction)[-1] == set(), "a delivery that arrives again much later changes nothing"
