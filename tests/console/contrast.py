"""Runs axe-core's colour contrast rule, in light and dark mode, on each console page that gets a desktop-width
screenshot.
"""

import os
from pathlib import Path

from browser import Browser

RUN = """return axe.run(document, { runOnly: ["color-contrast"], resultTypes: ["violations"], preload: false }).then((found) => ({
    tested: found.passes.length,
    faint: found.violations.flatMap((rule) => rule.nodes.map((it) => `${it.target}: ${it.any[0]?.message}`)),
}))"""
TESTED: list[str] = []
FAINT: list[str] = []


def measure(browser: Browser, path: str) -> None:
    if not path.endswith("-1280-light.png"):
        return
    if browser.run("return typeof axe") == "undefined":
        browser.run(Path(os.environ["QUORATE_AXE"]).read_text(encoding="utf-8"))
    for scheme in ("dark", "light"):
        browser.scheme(scheme)
        found = browser.run(RUN)
        FAINT.extend(f"{Path(path).name}, {scheme}: {text}" for text in found["faint"][:10])
        TESTED.extend([path] * found["tested"])


def all_text_has_enough_contrast(_: Browser) -> None:
    assert len(TESTED) >= 30, TESTED
    assert not FAINT, "\n".join(FAINT)
