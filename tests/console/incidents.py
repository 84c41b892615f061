"""Browser tests of the console pages that an operator uses in an incident: recent changes, problems, elections, the
heaviest clients, connectors and suspended subjects.
"""

import os
import shlex
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from browser import Browser, wait
from harness import call
from pages import BINARY, ENTER, HOME, KEY, MARKUP, TAB, ask, go, index_of, pictures, quorate, texts
from workbench import address, touch

SCHEMA = """definition user {}
definition team { relation member: user }
definition document {
  relation viewer: user
  relation banned: team#member
  relation pardoned: user
  permission blocked = banned - pardoned
  permission view = viewer - blocked
}"""


@contextmanager
def store(browser: Browser, name: str) -> Iterator[tuple[str, str]]:
    """Opens a new store, gives its flag, and deletes the store afterwards."""
    quorate("store", "create", name)
    quorate("schema", "write", "-", "--store", name, stdin=SCHEMA)
    touch(["document:plan#viewer@user:ann"], "--store", name, "--reason", "first day")
    go(browser, f"points?store={name}")
    browser.sees(name, "#store")
    try:
        yield "--store", name
    finally:
        browser.size(1280, 900)
        go(browser, "cluster?store=default")
        browser.sees("default", "#store")
        browser.reload()
        browser.find("#nav a[aria-current]")
        quorate("store", "delete", name, "--yes")


def changes_later(browser: Browser, then: float, minutes: int) -> None:
    """Opens Changes as if the time `then` were so many minutes ago."""
    browser.run("const now = arguments[0]; Date.now = () => now", int(then * 1000) + minutes * 60_000)
    go(browser, "changes")


def changes_open_with_the_last_hour_and_can_be_undone(browser: Browser) -> None:
    with store(browser, "outage") as flag:
        between = time.time()
        wrong = quorate("relationship", "delete", "document:plan#viewer@user:ann", "--reason", "wrong user", *flag)
        go(browser, "changes")
        wait("three writes", lambda: texts(browser, ".change .record") == ["by dev: wrong user", "by dev: first day", "by dev"])
        browser.sees("History does not reach back a whole hour", ".short")
        undo = f"quorate relationship undo {wrong['zookie']} --store outage"
        assert texts(browser, ".undo code")[0] == undo and len(texts(browser, ".undo")) == 2, "a schema has no undo"
        pictures(browser, "last-hour")

        browser.click(".undo code")
        quorate(*shlex.split(undo)[1:], "--yes", "--reason", "repair")
        browser.sees("by dev: repair", ".change")
        assert texts(browser, ".change .op")[0] == "touch"
        assert browser.run("return getSelection().toString()") == undo, "a new write leaves the selected command alone"

        changes_later(browser, between, 60)
        wait("two writes", lambda: texts(browser, ".change .record") == ["by dev: repair", "by dev: wrong user"])
        assert not browser.has(".short")

        # The node refuses a time in its future.
        changes_later(browser, time.time(), 120)
        browser.sees("History cannot be read", ".short")
        touch(["document:plan#viewer@user:bob"], *flag)
        browser.sees("user:bob", ".changes")
        assert len(texts(browser, ".change")) == 1


def a_load_is_one_line_and_hides_nothing(browser: Browser) -> None:
    with store(browser, "busy") as flag:
        gone = quorate("relationship", "delete", "document:plan#viewer@user:ann", "--reason", "wrong user", *flag)
        between = time.time()
        touch([f"document:d{number}#viewer@user:bob" for number in range(6000)], *flag)
        changes_later(browser, between, 2)
        browser.sees("All writes since", "[role=status] .lead")
        assert texts(browser, ".change .record") == ["by dev", "by dev: wrong user", "by dev: first day", "by dev"]
        browser.sees("6,000 written in 6 writes", ".bulk summary")
        pictures(browser, "load")

        def search(words: str, expected: list[str]) -> None:
            browser.type("#search", words + ENTER)
            wait(words, lambda: "matching writes" in browser.text("main") and texts(browser, ".change .op") == expected)

        search("document:d5999#", ["touch"])
        browser.sees("To undo all 1,000 updates of this write", ".undo")
        search("user:ann", ["delete", "touch"])
        assert texts(browser, ".change .index")[0] == index_of(gone)
        search("dev wrong", ["delete"])
        search("nobody", [])


def the_search_finds_all_that_a_row_shows(browser: Browser) -> None:
    with store(browser, "search") as flag:
        schema = """use expiration
            caveat office(floor string) { floor == "attic" }
            definition user {}
            definition document { relation viewer: user | user with office and expiration }"""
        quorate("schema", "write", "-", *flag, stdin=schema)
        mail = quorate("relationship", "touch", "document:plan#viewer@user:zo=C3=AB=40example=2Ecom", *flag)
        qualified = 'document:memo#viewer@user:bob[office:{"floor":"attic"}][expiration:2999-01-01T00:00:00Z]'
        limited = quorate("relationship", "touch", qualified, *flag)
        gone = quorate("relationship", "delete", "document:plan#viewer@user:ann", *flag)
        for write, searches in (
            (mail, ["Zoë@example.com", "plan#viewer@user:zoë@example.com", "=40example", mail["zookie"]]),
            (limited, ["if office attic until 2999-01-01"]),
            (gone, ["delete", f"{index_of(gone)} UTC by dev delete"]),
        ):
            for words in searches:
                go(browser, f"changes?search={quote(words)}")
                browser.sees("matching writes", "[role=status] .lead")
                assert texts(browser, ".change .index") == [index_of(write)], words

        browser.run("[...document.querySelectorAll('.change a')].at(-1).focus()")
        browser.press(TAB)
        assert browser.run("return getSelection().toString()") == f"quorate relationship undo {gone['zookie']} --store search"


def a_store_of_openfga_has_its_display_name(browser: Browser) -> None:
    name = "Acme Production"
    status, created = call(int(os.environ["GATEWAY_PORT"]), "POST", "/stores", {"name": name}, key=KEY, timeout=30)
    assert status == 201, created
    with store(browser, "globex"):
        go(browser, "stores")
        link = f"#stores a[href$='{created['id']}' i]"
        browser.sees(name, link)
        browser.click(link)
        browser.sees(name, "#store")
        go(browser, "stores")
        browser.sees(name, "#sources h2")
        browser.find(link)
        pictures(browser, "display-name")
    quorate("store", "delete", created["id"], "--yes")


def failed_rows_are_a_problem_with_a_reason(browser: Browser) -> None:
    with store(browser, "rows") as flag:
        mapping, rows = Path(HOME, "teams.toml"), Path(HOME, "teams.jsonl")
        mapping.write_text('source = "teams"\nrelations = ["team#member"]\n')
        rows.write_text('{"key": "7", "version": 1, "relationships": ["team:a#member@user:not an id"]}\n')
        subprocess.run([BINARY, "connect", "run", mapping, "--source", rows, "--once", *flag], capture_output=True, timeout=30, check=True)
        go(browser, "stores")
        browser.sees("1 failed", "#sources")
        browser.sees("not an id", "#sources section td bdi")
        pictures(browser, "failed-rows")
        go(browser, "cluster")
        browser.find(".problems [data-code=ROWS_FAILED]")
        assert "No problems" not in browser.text("main")


def an_election_is_listed_with_its_reason(browser: Browser) -> None:
    go(browser, "cluster")
    leader = quorate("cluster", "status")["leader_id"]
    quorate("cluster", "transfer-leader")
    back = quorate("cluster", "transfer-leader", "--to", str(leader))
    browser.sees(f"Node {leader} leads in term {back['term']}", ".events")
    wait("the cause of each election", lambda: browser.text(".events").count("The leader hands over") >= 2)
    pictures(browser, "events")


def the_heaviest_clients_are_listed(browser: Browser) -> None:
    with store(browser, "heavy") as flag:
        touch([f"document:d{number}#viewer@user:bob" for number in range(1000)], *flag)
        go(browser, "cluster")

        def is_listed() -> bool:
            quorate("permission", "lookup-resources", "document", "view", "user:bob", "--consistency", "full", *flag)
            return "heavy\tdev\t" in browser.text("#clients")

        wait("the client of the lists", is_listed)
        assert texts(browser, "#clients thead th") == ["Store", "Key", "CPU time", "Refusals"]
        pictures(browser, "clients")

    shown = browser.run(
        """return import('/assets/cluster.js').then(({ heaviestClients }) => {
            const busy = [1, 2, 3, 4, 5, 6].map((ms) => ({ store: `s${ms}`, key: 'app', cpuUs: `${ms}000` }));
            const refused = { store: 's1', key: 'batch', refusals: '4' };
            return heaviestClients([{ clients: [...busy, refused] }, { clients: [{ ...busy[0], cpuUs: '9000' }, refused] }]).map(Object.values);
        })"""
    )
    heaviest = [["s1", "app", 10, 0], *([f"s{ms}", "app", ms, 0] for ms in (6, 5, 4, 3))]
    assert shown == [*heaviest, ["s1", "batch", 0, 8]], f"nodes are summed, and a refused client is listed without CPU time too: {shown}"


def open_source(source: str, store_name: str) -> None:
    """Calls OpenSource, as a custom connector that dies at once. The HTTP API does not have this call."""
    strings = {1: source, 2: "connector", 4: "database"}
    hold_one_second = b"\x30\xe8\x07"
    message = b"".join(bytes([field << 3 | 2, len(text)]) + text.encode() for field, text in strings.items()) + hold_one_second
    headers = ("content-type: application/grpc", f"authorization: Bearer {KEY}", f"quorate-store: {store_name}")
    url = f"http://{address(0)}/quorate.v1.ConnectorService/OpenSource"
    command = ["curl", "-si", "--noproxy", "*", "--http2-prior-knowledge", "--data-binary", "@-", *(f"-H{it}" for it in headers), url]
    ran = subprocess.run(command, input=len(message).to_bytes(5, "big") + message, capture_output=True, timeout=30, check=True)
    assert b"grpc-status: 0" in ran.stdout, ran.stdout


def connectors_suspensions_and_stores_are_listed(browser: Browser) -> None:
    with store(browser, "crm") as flag:
        go(browser, "stores")
        browser.sees("no connector", "#sources")
        browser.sees("Nobody is suspended", "#suspensions")
        mapping = Path(HOME, "hr.toml")
        mapping.write_text('source = "hr"\nrelations = ["team#member"]\n', encoding="utf-8")
        quorate("connect", "sources", "register", str(mapping), *flag)
        open_source("hr", "crm")
        quorate("connect", "sources", "limit", "hr", "--max-silence", "5s", *flag)
        quorate("subject", "suspend", "user:ann", "--reason", MARKUP, "--await-enforced", *flag)
        quorate("store", "create", "replica")
        quorate("store", "read-only", "replica", "--writer", "migration", "--max-silence", "off")

        def is_exceeded() -> bool:
            go(browser, "stores")
            browser.find("#sources table")
            return "5.0 s, exceeded" in browser.text("#sources")

        wait("the maximum silence", is_exceeded)
        assert texts(browser, "#sources .tag") == ["silent", "queries fail"] and texts(browser, "#sources td code") == ["team#member"]
        browser.sees("user:ann", "#suspensions")
        assert texts(browser, "#suspensions td")[3:] == ["dev", MARKUP] and not browser.has("main img")
        browser.sees("read-only except for the key migration", "#stores tr:has(a[href$='store=replica'])")
        browser.sees("accepted", "#stores tr:has(a[href$='store=crm'])")
        pictures(browser, "stores")
        # Without a migration, the store would become a problem.
        quorate("store", "promote", "replica")

        browser.command("Network.enable", {})
        browser.command("Network.setBlockedURLs", {"urls": ["*/sources/list"]})
        try:
            go(browser, "stores")
            browser.sees("could not be read", "#sources")
            browser.sees("user:ann", "#suspensions")
        finally:
            browser.command("Network.setBlockedURLs", {"urls": []})


def colours_follow_the_effect_on_access(browser: Browser) -> None:
    tones = "return Object.fromEntries([...document.querySelectorAll('.glyph')].map((it) => [it.nextSibling.lastChild.textContent, it.classList[1]]))"
    with store(browser, "bans") as flag:
        for relationships, expected in (
            (["document:plan#banned@team:former#member"], {"#view": "allows", "#blocked": "allows"}),
            (["team:former#member@user:ann"], {"#view": "denies", "#blocked": "denies", "#banned": "denies", "#member": "denies"}),
            (["document:plan#pardoned@user:ann"], {"#view": "allows", "#blocked": "allows", "#pardoned": "allows"}),
        ):
            touch(relationships, *flag)
            ask(browser, "document:plan", "view", "user:ann")
            shown = browser.run(tones)
            assert expected.items() <= shown.items(), (relationships, shown)
            assert "✓" not in texts(browser, ".glyph.denies")
        browser.sees("lifts the denial", ".proof")
        pictures(browser, "pardon")


STEPS = (
    changes_open_with_the_last_hour_and_can_be_undone,
    a_load_is_one_line_and_hides_nothing,
    the_search_finds_all_that_a_row_shows,
    a_store_of_openfga_has_its_display_name,
    failed_rows_are_a_problem_with_a_reason,
    an_election_is_listed_with_its_reason,
    the_heaviest_clients_are_listed,
    connectors_suspensions_and_stores_are_listed,
    colours_follow_the_effect_on_access,
)
