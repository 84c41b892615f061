"""Browser tests of the console's schema playground: validation while typing, the live schema, files, links, and the
layout on desktop and phone.
"""

import base64
import json
import os
import random
import subprocess
import zlib
from pathlib import Path
from urllib.parse import parse_qs

from browser import Browser, wait
from pages import BINARY, ENTER, HOME, KEY, MARKUP, TAB, go, picture, quorate, texts

FOLDER = f"{HOME}/playground"
PARTS = ("schema", "relationships", "assertions", "invariants")
END, BACKSPACE, UP, DOWN = "\ue010", "\ue003", "\ue013", "\ue015"
EXAMPLE_HOLDS = "All 3 assertions hold; invariants: 1 proved"
MODEL = "model\n  schema 1.1\ntype user\ntype shop\n  relations\n    define owner: [user]\n"


def value(browser: Browser, part: str) -> str:
    browser.find(f"#play-{part}")
    return browser.run("return document.getElementById(arguments[0]).value", f"play-{part}")


def enter(browser: Browser, part: str, text: str) -> None:
    """Replaces the text of an editor, as pasting does."""
    browser.run("const field = document.getElementById(arguments[0]); field.focus(); field.select()", f"play-{part}")
    browser.command("Input.insertText", {"text": text})


def activate(browser: Browser, selector: str) -> None:
    """Clicks an element, also if an answer is about to replace it."""
    wait(selector, lambda: browser.run("const it = document.querySelector(arguments[0]); it?.click(); return Boolean(it)", selector))


def validated(browser: Browser, expected: str) -> None:
    """Waits for this verdict about the newest text."""

    def is_shown() -> bool:
        # On a busy machine, the node's second may pass.
        browser.run("document.querySelector('.verdict[aria-busy=false] #play-again')?.click()")
        shown = texts(browser, ".verdict[aria-busy=false] span")
        # Proofs, and the warnings that need them, give up before that.
        if shown and shown != [expected] and ("not judged" in shown[0] or "warning" in expected):
            browser.run("document.getElementById('play-check').dispatchEvent(new Event('input'))")
        return shown == [expected]

    try:
        wait(repr(expected), is_shown)
    except TimeoutError as error:
        raise AssertionError(f"{error}; shown is: {texts(browser, '.verdict, .findings li, .said')}") from None


def open_example(browser: Browser) -> None:
    go(browser, "explain")
    browser.run("sessionStorage.removeItem('quorate-playground')")
    go(browser, "playground")
    validated(browser, EXAMPLE_HOLDS)


def begin(browser: Browser) -> None:
    """Opens the playground with its example, and removes the invariant."""
    open_example(browser)
    enter(browser, "invariants", "")
    browser.run("scrollTo(0, 0)")
    validated(browser, "All 3 assertions hold")


def choose(browser: Browser, button: str, files: dict[str, bytes]) -> None:
    os.makedirs(f"{FOLDER}/chosen", exist_ok=True)
    for name, content in files.items():
        with open(f"{FOLDER}/chosen/{name}", "wb") as file:
            file.write(content)
    browser.run("document.querySelector('.said').replaceChildren()")
    browser.upload(f"#play-{button}-files", [f"{FOLDER}/chosen/{name}" for name in files])
    wait("a word about the files", lambda: browser.text(".said"))


def saved(browser: Browser, button: str, name: str) -> str:
    """Saves a file, and returns its path."""
    path = f"{FOLDER}/saved/{name}"
    os.makedirs(f"{FOLDER}/saved", exist_ok=True)
    Path(path).unlink(missing_ok=True)
    browser.command("Browser.setDownloadBehavior", {"behavior": "allow", "downloadPath": f"{FOLDER}/saved"})
    browser.run("document.getElementById(arguments[0]).click()", f"play-{button}")
    wait(path, lambda: os.path.exists(path) and os.path.getsize(path) > 0)
    return path


def mistakes_are_marked_in_their_lines(browser: Browser) -> None:
    begin(browser)
    schema, relationships = value(browser, "schema"), value(browser, "relationships")
    enter(browser, "schema", schema.replace("owner: user", "owner: usr"))
    validated(browser, "1 problem; no assertion was checked")
    assert texts(browser, ".copy > .bad:nth-child(9) mark") == ["usr"]
    browser.sees("object definition usr not found", "#play-schema-findings")

    enter(browser, "schema", "\n" + schema.replace("->viewer", "->veiwer"))
    validated(browser, "1 problem, 1 warning")
    assert texts(browser, ".copy > .warn:nth-child(11) mark") == ["parent->veiwer"]
    assert texts(browser, "#play-assertions-findings > li > button") == ["line 4: document:plan#view@user:emil: expected allowed, found denied"]
    picture(browser, "playground-1280-light")

    enter(browser, "schema", schema.replace("owner: user", "owner: user | user with expiration"))
    validated(browser, "1 problem; no assertion was checked")
    browser.sees("needs the line use expiration", "#play-schema-findings")
    enter(browser, "schema", "use expiration\n" + value(browser, "schema"))
    enter(browser, "relationships", f"{relationships}\n\ndocument:plan#owner@user:eva[expiration:2020-01-01T00:00:00Z]")
    validated(browser, "All 3 assertions hold, 1 warning")
    assert texts(browser, "#play-relationships-findings b") == ["Warning, line 5: "]


def the_live_schema_goes_back_as_a_file_with_its_commands(browser: Browser) -> None:
    begin(browser)
    before, live = value(browser, "schema"), quorate("schema", "read")["schema"]
    browser.click("#play-live")
    validated(browser, "Valid, without assertions")
    assert value(browser, "schema") == live
    enter(browser, "schema", f"{live}\ndefinition robot {{ relation owner: user }}")
    enter(browser, "relationships", "robot:r2#owner@user:ada")
    enter(browser, "assertions", "assertions:\n  assertTrue: ['robot:r2#owner@user:ada']")
    validated(browser, "The assertion holds")
    saved(browser, "save", "playground.yaml")
    saved(browser, "save-schema", "schema.zed")
    commands = [line.split()[1:] for line in browser.text(".commands").splitlines() if not line.startswith("#")]
    assert [" ".join(words[:2]) for words in commands] == ["validate playground.yaml", "schema diff", "schema shadow", "schema write"]
    assert quorate("schema", "read")["schema"] == live, "the playground wrote nothing"
    for words, expected in zip(commands, ("ok (1 assertions", "robot", "", "schema written"), strict=True):
        ran = subprocess.run([BINARY, *words], cwd=f"{FOLDER}/saved", capture_output=True, text=True, timeout=30, check=False)
        assert ran.returncode == 0 and expected in ran.stdout, ran
    quorate("schema", "shadow", "stop")
    quorate("schema", "write", "-", stdin=live)
    browser.click("#play-undo")
    validated(browser, "All 3 assertions hold")
    assert value(browser, "schema") == before


def files_of_both_languages_open_and_save(browser: Browser) -> None:
    begin(browser)
    folded = (
        "schema: |-\r\n  definition user {}\r\n  definition page {\r\n  \trelation viewer: user\r\n  }\r\n"
        "relationships: >-\r\n  page:a#viewer@user:u\r\n\r\n  page:b#viewer@user:u\r\n"
        "# Größe\r\nassertions:\r\n  assertTrue:\r\n    - page:b#viewer@user:u\r\nvalidation: {}\r\n"
    )
    choose(browser, "open", {"pages.yaml": folded.encode("utf-16")})
    validated(browser, "The assertion holds")
    assert value(browser, "relationships") == "page:a#viewer@user:u\npage:b#viewer@user:u"
    assert value(browser, "assertions").startswith("# Größe\nassertions:")
    assert quorate("validate", saved(browser, "save", "pages.yaml"))["assertions"] == 1

    tests = "tests:\n  - check:\n      - {user: 'user:a', object: 'shop:s', assertions: {owner: true}}\n"
    choose(browser, "open", {"shop.fga.yaml": f"model_file: ../model.fga\ntuple_file: t.csv\n{tests}".encode(), "model.fga": MODEL.encode()})
    validated(browser, "1 problem; no assertion was checked")
    browser.sees('"t.csv": it is not among the files', "#play-relationships-findings")
    assert value(browser, "schema") == MODEL
    choose(browser, "add", {"t.csv": b"user,relation,object\nuser:a,boss,shop:s\n"})
    validated(browser, "1 problem; no assertion was checked")
    assert texts(browser, "#play-file-0-findings b") == ["line 2: "]
    enter(browser, "file-0", "user,relation,object\nuser:a,owner,shop:s\n")
    validated(browser, "The assertion holds")

    inline = "".join(f"  {line}\n" for line in MODEL.splitlines())
    tuples = "tuples:\n  - {user: 'user:a', relation: owner, object: 'shop:s'}\n"
    choose(browser, "open", {"whole.fga.yaml": f"name: shop\nmodel: |\n{inline}{tuples}{tests}".encode()})
    validated(browser, "The assertion holds")
    assert quorate("validate", saved(browser, "save", "whole.fga.yaml"))["checks"] == 1

    choose(browser, "open", {"user.zed": b"definition user { relation boss: usr }", "root.zed": b'use import\nimport "parts/user.zed"'})
    validated(browser, "1 problem; no assertion was checked")
    assert texts(browser, ".pane:has(#play-file-0) mark") == ["usr"]
    choose(browser, "open", {"old.yaml": b"schema: gr\xf6\xdfe"})
    browser.sees("old.yaml is not text in UTF-8", ".said")


def a_link_holds_the_text_and_a_reload_keeps_it(browser: Browser) -> None:
    begin(browser)
    schema = "// Größe ✓\n" + value(browser, "schema")
    enter(browser, "schema", schema)
    validated(browser, "All 3 assertions hold")
    browser.click("#play-link")
    browser.sees("but not your key", ".said")
    link = browser.run("return location.hash")
    assert KEY not in link and len(link) < 1000 and browser.run("return location.search") == "", link
    begin(browser)
    go(browser, link.removeprefix("#/"))
    assert value(browser, "schema") == schema
    browser.gather()
    packed = parse_qs(link.split("?")[1])["text"][0]
    assert not [request for request in browser.requests if packed in request["url"]], "no server gets it"
    go(browser, f"playground?text={packed[:-20]}")
    browser.sees("damaged", ".said")

    long = f"// {random.Random(1).randbytes(9000).hex()}\n{schema}"
    enter(browser, "schema", long)
    validated(browser, "All 3 assertions hold")
    browser.click("#play-link")
    browser.sees("A link holds 8 KiB", ".said")
    assert "text=" not in browser.run("return location.hash"), "an older text must not be sent by mistake"
    browser.reload()
    assert value(browser, "schema") == long


def a_link_of_an_earlier_version_opens(browser: Browser) -> None:
    begin(browser)
    draft = {"openfga": False, "name": "", "schema": "definition old {}", "schemaFile": "", "relationships": "", "assertions": ""}
    packed = base64.urlsafe_b64encode(zlib.compress(json.dumps({**draft, "files": []}).encode())).decode().rstrip("=")
    enter(browser, "schema", "definition typed {}")
    go(browser, f"playground?text={packed}")
    validated(browser, "Valid, without assertions")
    assert value(browser, "schema") == "definition old {}"
    activate(browser, "#play-undo")
    assert value(browser, "schema") == "definition typed {}", "a link replaces no typed text for good"


def no_change_of_language_or_example_loses_typed_text(browser: Browser) -> None:
    open_example(browser)
    example = value(browser, "schema")
    enter(browser, "schema", "definition an_hour_of_work {}")
    browser.run("document.getElementById('play-language').focus()")
    browser.press(DOWN)
    browser.sees("This is the example", ".said")
    browser.press(UP)
    browser.sees("your last draft", ".said")
    assert value(browser, "schema") == "definition an_hour_of_work {}"

    browser.press(DOWN)
    browser.sees("This is the example", ".said")
    enter(browser, "schema", MODEL)
    activate(browser, "#play-example")
    browser.run("document.getElementById('play-language').focus()")
    browser.press(UP)
    browser.sees("your last draft", ".said")
    activate(browser, "#play-example")
    validated(browser, EXAMPLE_HOLDS)
    wait("a link", lambda: "text=" in browser.run("return location.hash"))
    older = browser.run("return location.hash")
    enter(browser, "check", "document:plan")
    wait("a newer link", lambda: browser.run("return location.hash") != older)
    # A reload waits for no pause in typing, and opens the address that it began with.
    enter(browser, "check", "document:plan#view@user:eva")
    browser.run("history.replaceState(history.state, '', arguments[0])", older)
    browser.reload()
    kept = [value(browser, "schema"), value(browser, "check")]
    assert kept == [example, "document:plan#view@user:eva"], kept
    browser.run("document.getElementById('play-earlier').focus()")
    browser.press(ENTER)
    browser.find("dialog[open]")
    earlier = [title.split(" · ")[1:] for title in texts(browser, "dialog li")]
    assert earlier == [["SpiceDB", "an_hour_of_work"], ["OpenFGA", "user, shop"]], earlier
    browser.press(TAB + ENTER)
    browser.sees("the earlier draft", ".said")
    assert value(browser, "schema") == MODEL


def assertions_are_taken_as_the_playground_of_spicedb_writes_them(browser: Browser) -> None:
    begin(browser)
    enter(browser, "assertions", "assertTrue:\n  - document:plan#view@user:ada\n")
    validated(browser, "The assertion holds")
    tabs = (
        "# Both tabs.\nassertTrue:\n- document:plan#view@user:ada\nassertCaveated: []\nassertFalse:\n- document:plan#view@user:{}\n"
        "document:plan#owner:\n- '[user:ada] is <document:plan#owner>'\n"
    )
    enter(browser, "assertions", tabs.format("emil"))
    validated(browser, "1 problem")
    assert texts(browser, "#play-assertions-findings b") == ["line 6: "]
    enter(browser, "assertions", tabs.format("eva"))
    validated(browser, "All 3 assertions hold")
    choose(browser, "open", {"tabs.yaml": Path(saved(browser, "save", "playground.yaml")).read_bytes()})
    validated(browser, "All 3 assertions hold")
    assert value(browser, "assertions").count("assertions:\n  assertTrue:") == 1, "the saved file has the usual form"


def markup_stays_text_in_the_playground(browser: Browser) -> None:
    begin(browser)
    for part in PARTS:
        before = value(browser, part)
        enter(browser, part, f"{before}\n{MARKUP}")
        validated(browser, "1 problem; no assertion was checked")
        assert MARKUP in texts(browser, f".pane:has(#play-{part}) .copy > div"), part
        enter(browser, part, before)
    name = "<img src=x onerror=pwned=1>;id.zed"
    choose(browser, "open", {"a.yaml": f"schemaFile: '{name}'".encode(), name: b"definition user {}", f"<b>{name}": b""})
    validated(browser, "Valid, without assertions")
    assert "quorate schema write schema.zed" in browser.text(".commands") and "<" not in browser.text(".commands")
    assert not browser.has(".playground img") and browser.run("return window.pwned ?? null") is None


def the_playground_needs_no_mouse(browser: Browser) -> None:
    begin(browser)
    browser.run("document.getElementById('play-link').focus()")
    browser.press(TAB + TAB + END + ENTER + "oops")
    validated(browser, "1 problem; no assertion was checked")
    browser.press(TAB)
    assert browser.run("return document.activeElement.closest('ul').id") == "play-relationships-findings"
    browser.press(ENTER + BACKSPACE)
    validated(browser, "All 3 assertions hold")


def the_playground_stands_still_on_a_telephone(browser: Browser) -> None:
    places = "return [...document.querySelectorAll('.pane, .commands')].map((it) => it.getBoundingClientRect().top + scrollY)"
    browser.size(390, 800)
    try:
        begin(browser)
        before = browser.run(places)
        enter(browser, "schema", value(browser, "schema").replace("->viewer", "->veiwer // " + "a long line " * 20) + "\n" * 20)
        validated(browser, "1 problem, 1 warning")
        assert browser.run(places) == before
        assert browser.run("return document.documentElement.scrollWidth") <= 390
        heights = browser.run("const field = document.getElementById('play-schema'); return [field.scrollHeight, field.previousSibling.offsetHeight]")
        assert abs(heights[0] - heights[1]) <= 1, f"the letters break their lines where the field does: {heights}"
        picture(browser, "playground-390-light")
    finally:
        browser.size(1280, 900)


def the_editors_fill_the_window_and_the_verdict_covers_nothing(browser: Browser) -> None:
    covered = """const bar = document.querySelector('.verdict').getBoundingClientRect();
        return [...document.querySelectorAll('.pane')].map((it) => it.getBoundingClientRect()).some((it) => it.top < bar.bottom && bar.top < it.bottom)"""
    edges = "return ['.sheet', '.verdict'].map((it) => document.querySelector(it).getBoundingClientRect().bottom)"
    try:
        for width, height in ((390, 800), (1440, 800), (1440, 1200)):
            browser.size(width, height)
            open_example(browser)
            assert not browser.run(covered), (width, height)
            if width > 390:
                sheet, verdict = browser.run(edges)
                assert height - 150 < sheet < verdict <= height, (height, sheet, verdict)
        browser.run("document.getElementById('play-language').focus()")
        browser.press(DOWN)
        validated(browser, "The assertion holds; invariants: 1 proved")
    finally:
        browser.size(1280, 900)


STEPS = (
    mistakes_are_marked_in_their_lines,
    the_live_schema_goes_back_as_a_file_with_its_commands,
    files_of_both_languages_open_and_save,
    a_link_holds_the_text_and_a_reload_keeps_it,
    a_link_of_an_earlier_version_opens,
    no_change_of_language_or_example_loses_typed_text,
    assertions_are_taken_as_the_playground_of_spicedb_writes_them,
    markup_stays_text_in_the_playground,
    the_playground_needs_no_mouse,
    the_playground_stands_still_on_a_telephone,
    the_editors_fill_the_window_and_the_verdict_covers_nothing,
)
