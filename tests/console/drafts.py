"""Browser tests of what keeps the playground's drafts: reloads, other stores, and the browser's history."""

from browser import Browser, wait
from pages import ENTER, go, log_in, picture, quorate
from playground import activate, enter, open_example, value

KEPT = "return Object.keys(sessionStorage).filter((place) => place.includes('playground')).length"


def write(browser: Browser, schema: str) -> None:
    """Types a schema, and waits until the address has it."""
    value(browser, "schema")
    before = browser.run("return location.hash")
    enter(browser, "schema", schema)
    wait("a link", lambda: browser.run("return location.hash") != before)


def follow(browser: Browser, page: str) -> None:
    activate(browser, f"#nav [data-page={page}]")
    browser.find(f"#nav [data-page={page}][aria-current]")


def a_mistyped_store_and_a_reload_keep_the_draft(browser: Browser) -> None:
    open_example(browser)
    write(browser, "definition an_hour_of_work {}")
    go(browser, "stores")
    browser.type("#other-store", "mistyped" + ENTER)
    browser.sees("there is no store mistyped", "main")
    browser.reload()
    browser.sees("there is no store mistyped", "main")
    assert browser.has("#other-store") and not browser.has("#key")
    picture(browser, "mistyped-1280-light")
    follow(browser, "playground")
    assert value(browser, "schema") == "definition an_hour_of_work {}"


def going_back_replaces_no_newer_draft(browser: Browser) -> None:
    open_example(browser)
    write(browser, "definition older {}")
    follow(browser, "schema")
    follow(browser, "playground")
    write(browser, "definition newer {}")
    for shown in (".graph", "#play-schema"):
        browser.run("history.back()")
        browser.find(shown)
    assert value(browser, "schema") == "definition newer {}" and not browser.text(".said")


def each_store_has_its_draft_until_the_key_is_rejected(browser: Browser) -> None:
    quorate("store", "create", "empty")
    try:
        open_example(browser)
        example = value(browser, "schema")
        write(browser, "definition of_default {}")
        go(browser, "playground?store=empty")
        assert value(browser, "schema") == example
        browser.sees("quorate schema write schema.zed --store empty", ".commands")
        activate(browser, "#play-live")
        browser.sees("This store has no schema yet", ".said")
        write(browser, "definition of_empty {}")
        browser.reload()
        assert value(browser, "schema") == "definition of_empty {}"
        go(browser, "playground?store=default")
        assert value(browser, "schema") == "definition of_default {}"
        assert browser.run(KEPT) >= 2

        # A node rejects a removed key like one that it never knew.
        browser.run("sessionStorage.setItem('quorate-key', 'removed')")
        browser.sees("The key is no longer valid: it was removed", "#said")
        assert browser.run(KEPT) == 0
        go(browser, "cluster")
        log_in(browser)
        browser.find(".problems")
    finally:
        go(browser, "cluster?store=default")
        quorate("store", "delete", "empty", "--yes")


STEPS = (
    a_mistyped_store_and_a_reload_keep_the_draft,
    going_back_replaces_no_newer_draft,
    each_store_has_its_draft_until_the_key_is_rejected,
)
