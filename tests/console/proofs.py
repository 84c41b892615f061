"""Browser tests of proofs in the console's schema playground: invariants, the comparison with the live schema, and
explanations of checks.
"""

from browser import Browser, wait
from pages import ENTER, MARKUP, TAB, picture, quorate, texts
from playground import activate, begin, choose, enter, saved, validated, value

SCHEMA = """definition user {}
definition document {
  relation owner: user
  relation viewer: user
  relation banned: user
  permission edit = owner
  permission view = (viewer + edit) - banned
}"""
MODEL = """model
  schema 1.1
type user
type document
  relations
    define owner: [user with weekday]
    define viewer: [user]
condition weekday(day: int) {
  day < 6
}"""
# Only a chain of five nodes has `far`, and `odd` excludes itself.
OPEN_SCHEMA = """definition user {}
definition node {
  relation next: node
  relation mark: user
  permission one = next->mark - mark
  permission two = (next->one - one) - mark
  permission three = ((next->two - two) - one) - mark
  permission far = (((next->three - three) - two) - one) - mark
  permission odd = mark - next->odd
}"""
INVARIANTS = "#play-invariants-findings"


def checked(browser: Browser, expected: str) -> None:
    """Waits for this answer to the newest check."""

    def is_shown() -> bool:
        browser.run("document.querySelector('.verdict[aria-busy=false] #play-again')?.click()")
        return texts(browser, "#play-checked[aria-busy=false] > p") == [expected]

    try:
        wait(repr(expected), is_shown)
    except TimeoutError as error:
        raise AssertionError(f"{error}; shown is: {texts(browser, '#play-checked, .verdict, .findings li')}") from None


def compared(browser: Browser, expected: str) -> None:
    """Waits for this summary of the difference between the newest schema and the live one."""

    def is_shown() -> bool:
        shown = texts(browser, "#play-compared[aria-busy=false] > p")
        # On a busy machine, the node's time may not suffice.
        if shown and shown != [expected] and "not " in shown[0].lower():
            activate(browser, "#play-compare")
        return shown == [expected]

    try:
        wait(repr(expected), is_shown)
    except TimeoutError as error:
        raise AssertionError(f"{error}; shown is: {browser.text('#play-compared')}") from None


def begin_with(browser: Browser, **parts: str) -> None:
    begin(browser)
    for part, text in {"relationships": "", "assertions": "", **parts}.items():
        enter(browser, part, text)


def a_failed_assertion_and_a_check_say_why(browser: Browser) -> None:
    relationships = "document:a#viewer@user:ann\ndocument:a#banned@user:ann\ndocument:b#viewer@user:ann"
    begin_with(browser, schema=SCHEMA, relationships=relationships, assertions="assertTrue: [document:a#view@user:ann]")
    validated(browser, "1 problem")
    decided = texts(browser, "#play-assertions-findings .given li")
    assert "document:a#banned@user:ann" in decided and "document:b#viewer@user:ann" not in decided, decided
    browser.run("document.getElementById('play-assertions').focus()")
    browser.press(TAB + TAB + ENTER)
    checked(browser, "Denied")
    assert browser.run("return document.activeElement.value") == "document:a#view@user:ann"
    assert "document:a#banned@user:ann" in texts(browser, "#play-checked .notes li")
    assert not browser.has("#play-checked a"), "these relationships are not the stored ones"
    enter(browser, "check", "document:b#view@user:ann")
    checked(browser, "Allowed")
    enter(browser, "check", f"document:{MARKUP}")
    checked(browser, "No answer")
    validated(browser, "1 problem")
    assert not browser.has(".playground img")


def invariants_get_four_answers_and_an_example_loads(browser: Browser) -> None:
    invariants = 'invariants:\n  - "document: view & banned => nil"\n  - "document: edit => view"\n'
    begin_with(browser, schema=SCHEMA, invariants=invariants)
    validated(browser, "No assertions; invariants: 1 proved, 1 refuted")
    assert texts(browser, f"{INVARIANTS} b") == ["Refuted, line 3: ", "Proved, line 2: "]
    given = texts(browser, f"{INVARIANTS} .given li")
    assert sorted(it.split("#")[1].split("@")[0] for it in given) == ["banned", "owner"], given

    # Typed relationships about the example's objects stay, and do not mix with it.
    typed = given[0]
    enter(browser, "relationships", typed)
    for _ in range(2):
        validated(browser, "No assertions; invariants: 1 proved, 1 refuted")
        activate(browser, f"{INVARIANTS} .load")
        checked(browser, "Denied")
        lines = value(browser, "relationships").split()
        assert lines[0] == typed and len(set(lines)) == len(lines) == 3, lines
    browser.sees("denies", "#play-checked .proof")
    picture(browser, "invariants-1280-light")

    enter(browser, "invariants", f'{invariants}assumptions:\n  - "document: owner & banned => nil"\n')
    validated(browser, "No assertions, 1 warning; invariants under 1 assumption: 2 proved")
    assert any("so no proof covers such data" in it for it in texts(browser, ".findings li"))
    with open(saved(browser, "save", "playground.yaml"), "rb") as file:
        choose(browser, "open", {"promises.yaml": file.read()})
    assert value(browser, "invariants").startswith(invariants) and not value(browser, "assertions")

    enter(browser, "schema", OPEN_SCHEMA)
    enter(browser, "relationships", "")
    enter(browser, "invariants", '- "node: odd => mark"\n- "node: far => nil"')
    validated(browser, "No assertions; invariants: 1 without example or proof, 1 not judged")
    assert texts(browser, f"{INVARIANTS} b") == ["Not judged, line 1: ", "No example, no proof, line 2: "]
    browser.sees("objects of each type", INVARIANTS)
    browser.sees("itself", INVARIANTS)


def an_example_for_a_model_loads_with_its_values(browser: Browser) -> None:
    begin(browser)
    browser.run("const it = document.getElementById('play-language'); it.value = 'openfga'; it.dispatchEvent(new Event('change'))")
    typed = "tuples:\n- user: user:ada\n  relation: viewer\n  object: document:plan"
    for part, text in {"schema": MODEL, "relationships": typed, "invariants": "- 'document: owner => nil'"}.items():
        enter(browser, part, text)
    validated(browser, "The assertion holds; invariants: 1 refuted")
    activate(browser, f"{INVARIANTS} .load")
    checked(browser, "Allowed")
    validated(browser, "The assertion holds; invariants: 1 refuted")
    assert "weekday" in value(browser, "relationships")


def the_difference_to_the_live_schema_has_examples(browser: Browser) -> None:
    begin(browser)
    live = quorate("schema", "read")["schema"]
    browser.click("#play-live")
    compared(browser, "4 proved the same")
    enter(browser, "relationships", "// mine\ndocument:mine#owner@user:me")
    enter(browser, "schema", live.replace("(viewer + edit + parent->view) - banned", "((viewer + parent->view) - banned) + edit"))
    compared(browser, "1 differs, 3 proved the same")
    assert texts(browser, ".compared h3, .direction > p:first-child") == ["document#view", "allows more", "Proved: denies nothing more"]
    activate(browser, "[data-direction=allows] .load")
    checked(browser, "Allowed")
    relationships = value(browser, "relationships")
    assert relationships.startswith("// mine\ndocument:mine#owner@user:me\n") and "#banned@" in relationships, relationships
    picture(browser, "difference-1280-light")
    browser.size(390, 800)
    try:
        assert browser.run("return document.documentElement.scrollWidth") <= 390
        picture(browser, "difference-390-light")
    finally:
        browser.size(1280, 900)
    enter(browser, "schema", live)
    checked(browser, "Denied")

    # A relationship that the typed schema refuses would keep everything else from being evaluated.
    enter(browser, "schema", live.replace("user | user:* |", "user |"))
    compared(browser, "2 differ, 3 proved the same")
    activate(browser, "[data-direction=denies] .load")
    checked(browser, "Denied")
    assert "// only in the live schema: " in value(browser, "relationships")


STEPS = (
    a_failed_assertion_and_a_check_say_why,
    invariants_get_four_answers_and_an_example_loads,
    an_example_for_a_model_loads_with_its_values,
    the_difference_to_the_live_schema_has_examples,
)
