"""Runs axe-core's rules for contrast, labels and headings, in light and dark mode, on each console page that gets a
desktop-width screenshot.
"""

import os
from pathlib import Path

from browser import Browser

RULES = ["color-contrast", "heading-order", "label-content-name-mismatch"]
RUN = """return axe.run(document, { runOnly: arguments[0], resultTypes: ["violations"], preload: false }).then((found) => ({
    tested: found.passes.filter((rule) => rule.id === "color-contrast").length,
    violations: found.violations.flatMap((rule) => rule.nodes.map((it) => `${it.target}: ${it.any[0]?.message}`)),
}))"""
TESTED: list[str] = []
VIOLATIONS: list[str] = []


def measure(browser: Browser, path: str) -> None:
    if not path.endswith("-1280-light.png"):
        return
    if browser.run("return typeof axe") == "undefined":
        browser.run(Path(os.environ["QUORATE_AXE"]).read_text(encoding="utf-8"))
    for scheme in ("dark", "light"):
        browser.scheme(scheme)
        found = browser.run(RUN, RULES)
        VIOLATIONS.extend(f"{Path(path).name}, {scheme}: {text}" for text in found["violations"][:10])
        TESTED.extend([path] * found["tested"])


def contrast_labels_and_headings_are_accessible(_: Browser) -> None:
    assert len(TESTED) >= 30, TESTED
    assert not VIOLATIONS, "\n".join(VIOLATIONS)
