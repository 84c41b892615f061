"""Browser tests of the console with thousands of rows: lists in pages, and the undo of operations with many writes."""

import os
import shlex
import subprocess
import time
from pathlib import Path

from browser import Browser, wait
from incidents import changes_later, store
from pages import BINARY, HOME, go, picture, pictures, quorate, submit, texts
from workbench import ROWS, touch

SCHEMA = """definition user {}
definition document {
  relation viewer: user | user:*
  relation banned: user
  permission view = viewer - banned
}"""
WHO = "access?resource=document:plan&permission=view&type=user"
HEADER = ".list > header"


def load(relationships: list[str], *flags: str) -> None:
    quorate("relationship", "import", "-", *flags, stdin="\n".join(relationships))


def viewers(flag: tuple[str, str]) -> int:
    command = [BINARY, "relationship", "read", "--resource-type", "document", "--consistency", "full", *flag]
    return len(subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout.splitlines())


def run(command: str) -> None:
    """Runs an undo as the console prints it, and answers its question at a terminal."""
    keyboard, terminal = os.openpty()
    try:
        os.write(keyboard, b"y\n")
        ran = subprocess.run([BINARY, *shlex.split(command)[1:]], stdin=terminal, capture_output=True, text=True, timeout=120, check=False)
    finally:
        os.close(keyboard)
        os.close(terminal)
    assert ran.returncode == 0 and "incomplete" not in ran.stdout, ran.stderr


def five_thousand_subjects_come_in_pages(browser: Browser) -> None:
    with store(browser, "crowd") as flag:
        quorate("relationship", "delete", "document:plan#viewer@user:ann", *flag)
        quorate("schema", "write", "-", *flag, stdin=SCHEMA)
        people = [f"user:u{number:04}" for number in range(5000)]
        load([f"document:plan#viewer@{person}" for person in people], *flag)
        go(browser, f"{WHO}&mode=full")
        browser.sees("1 to 50", HEADER)
        browser.sees("Only the subjects in this list", ".everybody")
        pictures(browser, "crowd")

        # A write changes no list that is open.
        touch(["document:plan#viewer@user:*", *(f"document:plan#banned@user:x{number}" for number in range(120))], *flag)
        browser.click(".turn .last")
        browser.sees("4,951 to 5,000 of 5,000", HEADER, timeout=120)
        seen = browser.run(
            """return (async () => {
                const [seen, previous] = [[], document.querySelector('.turn .previous')];
                for (;;) {
                    seen.push(...[...document.querySelectorAll('.entry')].map((it) => it.dataset.name));
                    if (previous.ariaDisabled === 'true') return seen;
                    previous.click();
                    await new Promise((resolve) => setTimeout(resolve));
                }
            })()"""
        )
        assert sorted(seen) == people, f"{len(seen)} rows, {len(set(seen))} different ones"

        browser.click(".turn .next")
        browser.sees("51 to 100", HEADER)
        browser.click("#copy-link")
        assert browser.run("return location.hash").endswith("&page=2")
        browser.reload()
        browser.sees("51 to 100", HEADER)
        browser.sees("Every user has view on document:plan", ".everybody")
        submit(browser)
        browser.sees("1 to 50", HEADER)
        assert "page=" not in browser.run("return location.hash") and browser.has(".everybody.warn")
        picture(browser, "everybody-1280-light")

        go(browser, f"{WHO}&page=9999")
        browser.sees(" of ", HEADER, timeout=120)
        assert texts(browser, ROWS)[-1] == "user:*"
        browser.click(".entry[data-name='user:*'] summary")
        browser.click(".way .turn .last")
        browser.sees("101 to 120 of 120", ".way")
        picture(browser, "exceptions-1280-light")

        go(browser, "relationships?object=document:plan&own-page=25")
        browser.sees("1,201 to 1,250", "#own")
        browser.click("#own .next")
        browser.sees("1,251 to 1,300", "#own")
        browser.reload()
        browser.sees("1,251 to 1,300", "#own")
        picture(browser, "page-26-1280-light")


def failed_rows_come_in_pages(browser: Browser) -> None:
    with store(browser, "failures") as flag:
        mapping, rows = Path(HOME, "many.toml"), Path(HOME, "many.jsonl")
        mapping.write_text('source = "many"\nrelations = ["team#member"]\n')
        rows.write_text("".join(f'{{"key": "{key}", "version": 1, "relationships": ["team:a#member@user:no id"]}}\n' for key in range(230)))
        subprocess.run([BINARY, "connect", "run", mapping, "--source", rows, "--once", *flag], capture_output=True, timeout=60, check=True)
        go(browser, "stores")
        browser.click("#sources section .turn .last")
        browser.sees("201 to 230 of 230", "#sources section")
        browser.reload()
        browser.sees("201 to 230 of 230", "#sources section")
        pictures(browser, "rows-in-pages")


def undo_commands(browser: Browser, search: str, label: str) -> list[str]:
    """The commands of the newest line that a search finds."""
    go(browser, f"changes?search={search}")
    browser.sees("All matching writes", "[role=status] .lead", timeout=60)
    browser.sees(label, ".change")
    return wait("commands", lambda: texts(browser, ".change:first-child .undo code"))


def the_undo_of_an_operation_undoes_all_of_it(browser: Browser) -> None:
    with store(browser, "import") as flag:
        before = time.time()
        load([f"document:plan#viewer@user:u{number}" for number in range(1005)], *flag, "--reason", "loaded")
        [whole] = undo_commands(browser, "loaded", "To undo the whole operation, 2 writes")
        browser.sees("1,005 written in 2 writes", ".bulk summary")
        pictures(browser, "operation")
        assert undo_commands(browser, "user:u1004", "the whole operation") == [whole], "a search hides no write of the operation"

        # If the hour begins just before a write, its operation may have begun earlier.
        changes_later(browser, before, 60)
        browser.sees("All writes since", "[role=status] .lead")
        browser.sees("This operation may have earlier writes", ".undo")
        [preview] = texts(browser, ".undo code")
        ran = subprocess.run([BINARY, *shlex.split(preview)[1:]], capture_output=True, text=True, timeout=60, check=False)
        assert ran.returncode == 9 and ran.stdout.endswith(f"to undo all: {whole}\n"), (ran, whole)
        browser.reload()

        quorate("relationship", "delete", "--resource-type", "document", "--in-steps", "--yes", "--reason", "emptied", *flag)
        assert viewers(flag) == 0
        run(*undo_commands(browser, "emptied", "To undo the whole operation"))
        assert viewers(flag) == 1006
        deletion = [BINARY, "relationship", "delete", "--resource-type", "document", "--in-steps", "--yes", *flag]
        printed = subprocess.run(deletion, capture_output=True, text=True, timeout=120, check=True).stderr
        assert viewers(flag) == 0
        run(printed.rpartition("to undo: ")[2].splitlines()[0])
        assert viewers(flag) == 1006, "the command line prints a command that undoes as much"
        run(whole)
        assert viewers(flag) == 1


def writes_without_an_operation_have_a_command_each(browser: Browser) -> None:
    with store(browser, "batches") as flag:
        for batch in range(3):
            touch([f"document:d{batch}#viewer@user:u{number}" for number in range(30)], *flag, "--reason", "batch")
        commands = undo_commands(browser, "batch", "To undo these 3 writes, newest first")
        pictures(browser, "batches")
        for command, left in zip(commands, (61, 31, 1), strict=True):
            run(command)
            assert viewers(flag) == left


STEPS = (
    five_thousand_subjects_come_in_pages,
    failed_rows_come_in_pages,
    the_undo_of_an_operation_undoes_all_of_it,
    writes_without_an_operation_have_a_command_each,
)
