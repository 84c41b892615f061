"""Helpers that the web console's browser tests share: the test's arguments, running `quorate`, navigation and forms."""

import json
import os
import subprocess
import sys
import tempfile
from typing import Any

from browser import Browser

BINARY, CHROMIUM, BASE, HOME = sys.argv[1:5]
HERE = os.path.dirname(os.path.abspath(__file__))
KEY = os.environ["QUORATE_KEY"]
PICTURES = os.environ.get("QUORATE_SCREENSHOTS") or f"{tempfile.gettempdir()}/quorate-console"
MARKUP = "<img src=x onerror=\"window.pwned='context'\">"
TAB, ENTER, ESCAPE, LEFT = "\ue004", "\ue007", "\ue00c", "\ue012"


def quorate(*arguments: str, stdin: str | None = None) -> Any:
    """What a command prints as JSON."""
    ran = subprocess.run([BINARY, *arguments, "--json"], input=stdin, capture_output=True, text=True, timeout=30, check=False)
    if ran.returncode not in (0, 3):
        raise AssertionError(f"quorate {' '.join(arguments)}: {ran.stderr}")
    return json.loads(ran.stdout.splitlines()[-1])


def index_of(answer: dict[str, Any]) -> str:
    return str(quorate("zookie", "inspect", answer["zookie"])["index"])


def go(browser: Browser, address: str) -> None:
    """Opens an address behind `#/` anew, and returns once the console has taken it."""
    browser.run(
        """const done = new Promise((resolve) => addEventListener('hashchange', () => resolve(), { once: true }));
        history.replaceState(null, '', '#');
        location.hash = arguments[0];
        return done;""",
        f"#/{address}",
    )


def page(browser: Browser, name: str) -> None:
    browser.find(f"#nav a[data-page={name}]")
    go(browser, name)
    browser.find(f"#nav a[data-page={name}][aria-current]")


def log_in(browser: Browser, key: str = KEY) -> None:
    browser.type("#key", key)
    browser.click("form.login button")


def submit(browser: Browser, **fields: str) -> None:
    """Types into the form of the open page, sends it, and waits for the answer."""
    for name, text in fields.items():
        browser.type(f"#ask-{name}", text)
    browser.run("document.querySelector('.outcome').replaceChildren()")
    browser.click(".ask button[type=submit]")
    browser.find(".outcome:not([aria-busy]) > *")


def ask(browser: Browser, resource: str, permission: str, subject: str, context: str = "") -> None:
    page(browser, "explain")
    submit(browser, resource=resource, permission=permission, subject=subject, context=context)


def texts(browser: Browser, selector: str) -> list[str]:
    return browser.run("return [...document.querySelectorAll(arguments[0])].map((it) => it.textContent)", selector)


def picture(browser: Browser, name: str) -> None:
    os.makedirs(PICTURES, exist_ok=True)
    browser.picture(f"{PICTURES}/{name}.png")


def pictures(browser: Browser, name: str) -> None:
    """On a telephone, where nothing may be wider than the screen, and on a desktop."""
    for width in (390, 1280):
        browser.size(width, 900)
        assert browser.run("return document.documentElement.scrollWidth") <= width
        picture(browser, f"{name}-{width}-light")
