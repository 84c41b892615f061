"""Runs the Python blocks of the manual's page, in order, as one program."""

import asyncio
import re
import sys
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest
from quorate_client import Client, members, touch

PAGE = Path(__file__).parents[3] / "docs/develop/python.md"


async def status_of(app: Any, path: str, user: str) -> int:
    sent: list[Any] = []

    async def send(message: Any) -> None:
        sent.append(message)

    request = {"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": [(b"x-user", user.encode())]}
    await app(request, None, send)
    return int(sent[0]["status"])


def test_the_examples_do_what_the_page_says(quorate: Client, monkeypatch: pytest.MonkeyPatch) -> None:
    page: Any = ModuleType("page")
    monkeypatch.setitem(sys.modules, "page", page)
    for block in re.findall(r"^```python\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL):
        exec(block, vars(page))  # noqa: S102 (the repository's own page)
    assert [note.id for note in page.notes] == [7] and "notes" in page.names
    assert (sorted(page.note_ids), sorted(page.viewers)) == (["7", "8"], ["ann", "guest"])
    assert [asyncio.run(status_of(page.app, "/notes/7", user)) for user in ("ann", "eve", "*")] == [200, 403, 400]
    page.test_the_list_of_notes_agrees_with_checks(quorate)
    page.engine.dispose()


def test_an_explanation_prints_as_the_page_of_features_says(quorate: Client) -> None:
    text = PAGE.with_name("client-features.md").read_text()

    def blocks(language: str) -> list[str]:
        return re.findall(rf"^```{language}\n(.*?)\n```$", text, re.MULTILINE | re.DOTALL)

    quorate.write_schema(blocks("zed")[0])
    quorate.grant("note:7", "viewer", members("group:eng", "member"))
    printed: list[object] = []
    page = {"quorate": quorate, "touch": touch, "token": {"groups": ["ops", "eng"]}, "print": printed.append}
    exec("\n".join(blocks("python")[:2]), page)  # noqa: S102 (the repository's own page)
    assert list(map(str, printed)) == blocks("text")
