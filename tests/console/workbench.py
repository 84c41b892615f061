"""Browser tests of the web console: lookups, relationships, links, reads of past snapshots, large schemas, cluster
problems, and API keys that are restricted to stores.
"""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from urllib.parse import quote

from browser import Browser, wait
from pages import (
    BASE,
    BINARY,
    ENTER,
    HOME,
    KEY,
    LEFT,
    MARKUP,
    TAB,
    ask,
    go,
    index_of,
    log_in,
    page,
    picture,
    quorate,
    submit,
    texts,
)

ROWS = ".entry > summary > code"
WHO = "access?resource=document:roadmap&permission=view&type=user"
MANY = "access?list=objects&subject=user:pia&type=document&permission=view"


def touch(relationships: list[str], *flags: str) -> None:
    for at in range(0, len(relationships), 1000):
        written = quorate("relationship", "touch", *relationships[at : at + 1000], *flags)
    # The node of the console has it before a page asks.
    index = int(index_of(written))
    wait("the write", lambda: quorate("cluster", "status", "--endpoint", address(0))["applied_index"] >= index)


def address(offset: int) -> str:
    """An address in the block of ports of this session; 0 is that of the node with the console."""
    first = int(os.environ["QUORATE_ENDPOINT"].rsplit(":", 1)[1])
    return f"127.0.0.1:{first + offset}"


def rows_are(browser: Browser, expected: list[str]) -> None:
    try:
        wait("the rows", lambda: sorted(texts(browser, ROWS)) == expected)
    except TimeoutError:
        raise AssertionError(f"expected {expected}; shown is: {browser.text('main')[:2000]}") from None


def the_access_page_lists_subjects_with_their_paths(browser: Browser) -> None:
    page(browser, "access")
    submit(browser, resource="document:roadmap", permission="view")
    rows_are(browser, ["user:ada"])
    browser.click(".entry summary")
    browser.sees("document:roadmap#parent@folder:plans", ".way")
    assert not browser.has(".way .step.no"), "only what leads there is shown"
    touch(["document:welcome#banned@user:ivo"])
    submit(browser, resource="document:welcome")
    browser.sees("everybody except 1", ".entry")
    browser.click(".entry summary")
    browser.sees("document:welcome#viewer@user:*", ".way")
    assert texts(browser, ".except a") == ["user:ivo"]
    submit(browser, resource="document:safe")
    browser.sees("depends on place", ".entry")
    submit(browser, resource="folder:plans", type="group#member")
    rows_are(browser, ["group:interns#member", "group:staff#member"])
    submit(browser, resource="document:none", type="user")
    browser.sees("No user has view on document:none", ".outcome")


def objects_come_in_pages_of_one_state(browser: Browser) -> None:
    reports = [f"document:report-{number:03}" for number in range(119)]
    touch([f"{report}#viewer@user:pia" for report in reports])
    go(browser, MANY)
    seen: list[str] = []
    for shown in ("1 to 50", "51 to 100", "101 to 120 of 120"):
        browser.sees(shown, ".list header")
        seen += texts(browser, ROWS)
        if shown == "1 to 50":
            touch(["document:report-late#viewer@user:pia"])
        browser.click(".turn .next")
    assert sorted(seen) == [*reports, "document:welcome"], seen
    browser.click(".turn .previous")
    browser.sees("51 to 100", ".list header")
    assert texts(browser, ROWS) == seen[50:100]
    quorate("relationship", "delete", f"{seen[60]}#viewer@user:pia")
    browser.click(f".entry[data-name='{seen[60]}'] summary")
    browser.sees(f"{seen[60]}#viewer@user:pia", ".entry[open] .way")


def a_query_names_no_consistency_unless_one_is_chosen(browser: Browser) -> None:
    for mode, expected in (("", None), ("&mode=minimize", {"minimizeLatency": True}), ("&mode=full", {"fullyConsistent": True})):
        go(browser, WHO + mode)
        rows_are(browser, ["user:ada"])
        browser.gather()
        *_, last = (request for request in browser.requests if request["url"].endswith("/permissions/subjects"))
        assert json.loads(last["postData"]).get("consistency") == expected, last["postData"]


def relationships_lead_from_link_to_link(browser: Browser) -> None:
    page(browser, "relationships")
    submit(browser, object="user:ivo")
    browser.sees("group:interns", "#named")
    assert not browser.has("#own"), "a person has no empty list above the one that matters"
    for link, section, expected in (
        ("group:interns", "#named", "group:staff"),
        ("group:staff", "#named", "folder:plans"),
        ("folder:plans", "#own", "user:ada"),
    ):
        browser.click(f".outcome a[href$='object={link}']")
        wait(link, lambda link=link: browser.run("return document.querySelector('#ask-object').value") == link)
        browser.sees(expected, section)
    browser.run("history.back()")
    browser.sees("group:interns#member", "#own")
    submit(browser, object="document")
    browser.sees("1 to 50", "#own")
    submit(browser, object="document:safe")
    browser.sees("if here", "#own")
    browser.click(".outcome a.chip[href*='permission=view']")
    rows_are(browser, ["user:eve"])


def the_past_is_read_at_a_zookie(browser: Browser) -> None:
    before = quorate("relationship", "touch", "document:memo#viewer@user:tom")
    quorate("relationship", "delete", "document:memo#viewer@user:tom")
    go(browser, "access?resource=document:memo&permission=view&type=user&mode=full")
    browser.sees("No user has view", ".outcome")
    browser.click("#ask-mode option[value=exact]")
    submit(browser, zookie=before["zookie"])
    rows_are(browser, ["user:tom"])
    browser.sees(f"at index {index_of(before)}", ".list header")
    browser.click(".entry summary")
    browser.click(".way .proof a[href*='object=user:tom']")
    browser.sees("document:memo", "#named")


def the_past_is_read_at_a_time_under_a_floor_too(browser: Browser) -> None:
    quorate("relationship", "touch", "document:diary#viewer@user:tom")
    then = datetime.now(UTC).isoformat(timespec="milliseconds")
    wait("a later time", lambda: datetime.now(UTC).isoformat(timespec="milliseconds") > then)
    quorate("relationship", "delete", "document:diary#viewer@user:tom")
    quorate("floor", "set", "document=fully-consistent")
    try:
        go(browser, "access?resource=document:diary&permission=view&type=user")
        browser.sees("No user has view", ".outcome")
        browser.click("#ask-mode option[value=time]")
        submit(browser, at=then)
        rows_are(browser, ["user:tom"])
        browser.click(".entry summary")
        browser.click(".way .proof a[href*='object=user:tom']")
        browser.sees("document:diary", "#named")
        submit(browser, at="2001-01-01T00:00:00Z")
        browser.sees("REVISION_EXPIRED", ".outcome")
        go(browser, WHO)
        browser.click(".entry summary")
        browser.sees("document:roadmap#parent@folder:plans", ".way")
    finally:
        quorate("floor", "unset", "document")


def a_suspension_is_named_as_the_reason(browser: Browser) -> None:
    go(browser, WHO)
    rows_are(browser, ["user:ada"])
    quorate("subject", "suspend", "user:ada", "--reason", MARKUP, "--await-enforced")
    try:
        browser.click(".entry summary")
        browser.sees("user:ada is suspended since", ".way .suspended")
        ask(browser, "document:roadmap", "view", "user:ada")
        browser.sees("Denied", ".answer")
        browser.sees("user:ada is suspended since", ".suspended")
        picture(browser, "suspended-1280-light")
        browser.click(".outcome a[href*='list=objects']")
        browser.find("#ask-type")
        browser.sees("user:ada is suspended since", ".suspended")
        go(browser, "access?resource=document:welcome&permission=view&type=user")
        browser.sees("everybody except 2", ".entry")
    finally:
        quorate("subject", "resume", "user:ada", "--await-enforced")


def a_link_and_a_reload_keep_the_form(browser: Browser) -> None:
    context = json.dumps({"place": "a&b=c #+%"})
    ask(browser, "folder:plans", "view", "group:staff#member", context)
    link = browser.run("return location.href")
    assert link.startswith(f"{BASE}/#/explain?") and KEY not in link, link
    browser.type("#ask-subject", "user:half-ty")
    wait("the address", lambda: "user:half-ty" in browser.run("return location.hash"))
    browser.reload()
    values = "return ['resource', 'subject', 'context'].map((name) => document.querySelector(`#ask-${name}`)?.value)"
    wait("what was typed", lambda: browser.run(values) == ["folder:plans", "user:half-ty", context])
    browser.click("#leave")
    assert browser.run("return location.hash") == "", "who signs out leaves no query behind"
    browser.open(link)
    browser.reload()
    log_in(browser)
    browser.sees("Allowed", ".answer")
    assert browser.run(values) == ["folder:plans", "group:staff#member", context]


def tab_to(browser: Browser, selector: str) -> None:
    for _ in range(40):
        browser.press(TAB)
        if browser.run("return document.activeElement.matches(arguments[0])", selector):
            return
    raise AssertionError(f"the keyboard does not reach {selector}")


def a_keyboard_is_enough(browser: Browser) -> None:
    page(browser, "points")
    browser.reload()
    browser.find("#nav a[aria-current]")
    tab_to(browser, "[data-page=access]")
    browser.press(ENTER)
    browser.find(".tabs")
    tab_to(browser, ".tabs a:last-child")
    browser.press(ENTER)
    browser.find("#ask-subject")
    tab_to(browser, "#ask-subject")
    browser.press(f"user:pia{TAB}document{TAB}view{ENTER}")
    browser.find(".entry")
    tab_to(browser, ".turn .next")
    browser.press(ENTER)
    browser.sees("51 to 100", ".list header")
    tab_to(browser, ".entry > summary")
    browser.press(ENTER)
    browser.find(".way .proof")
    tab_to(browser, ".way a[href$='object=user:pia']")
    browser.press(ENTER)
    browser.sees("1 to 50", "#named")
    page(browser, "cluster")
    tab_to(browser, "#minute")
    browser.press(LEFT)
    browser.sees("At ", ".hour label")


def markup_stays_text_in_every_field(browser: Browser) -> None:
    valid = {"resource": "document:safe", "permission": "view", "subject": "user:eve", "type": "user", "mode": "exact", "zookie": "x"}
    for name, fields in (
        ("explain?", ("resource", "permission", "subject", "context", "zookie", "mode=time&at")),
        ("access?", ("resource", "permission", "type", "context", "zookie", "mode=time&at")),
        ("access?list=objects&", ("subject", "permission", "type", "context")),
        ("relationships?", ("object", "object=user:eve&zookie")),
    ):
        for field in fields:
            go(browser, name + "&".join(f"{key}={value}" for key, value in valid.items()) + f"&{field}={quote(MARKUP)}")
            browser.find(".outcome .notice.bad")
            assert browser.run("return document.querySelector(arguments[0]).value", f"#ask-{field.split('&')[-1]}") == MARKUP
            assert not browser.has("main img"), (name, field)
    for name, shown in (("schema?type", ".graph"), ("runbook?section", ".prose .runbooks"), ("schema?store", ".notice.bad"), ("", "h1")):
        go(browser, f"{name}={quote(MARKUP)}")
        browser.find(shown)
        assert not browser.has("main img"), name
    page(browser, "schema")
    browser.type("#find", MARKUP)
    browser.sees("No type matches", "#found")
    go(browser, "stores")
    browser.type("#other-store", MARKUP + ENTER)
    browser.find(".notice.bad")
    assert browser.run("return [window.pwned ?? null, document.querySelectorAll('main img').length]") == [None, 0]


def hundred_types() -> str:
    """Areas with a common first word, a hierarchy whose names say nothing, and types that all of them use."""
    text = "definition user {}\ndefinition team {\n relation member: user | team#member\n}\n"
    text += "definition organization {\n relation admin: user\n permission edit = admin\n permission view = admin\n}\n"
    parents = {"region": "organization", "site": "region", "building": "site", "room": "building", "desk": "room"}
    parents |= {"fleet": "organization", "vehicle": "fleet", "trip": "vehicle", "wiki": "organization"}
    for area in ("billing", "crm", "hr", "support", "legal", "shop", "build", "docs"):
        parents[f"{area}_space"] = "organization"
        for thing in ("folder", "report", "ticket", "note", "export", "template", "rule", "webhook", "comment", "file"):
            parents[f"{area}_{thing}"] = f"{area}_{'space' if thing in ('folder', 'rule', 'webhook') else 'folder'}"
    for name, parent in parents.items():
        approval = " relation approver: user\n permission approve = approver & view\n" if name == "billing_report" else ""
        text += f"""definition {name} {{
 relation parent: {parent}
 relation owner: user
 relation viewer: user | team#member
 permission edit = owner + parent->edit
 permission view = viewer + edit + parent->view
{approval}}}
"""
    return text


BOXES = "return [...document.querySelectorAll('.box')].map((box) => box.dataset.definition).sort()"


def a_hundred_types_open_grouped_from_one_outwards(browser: Browser) -> None:
    quorate("store", "create", "large")
    quorate("schema", "write", "-", "--store", "large", stdin=hundred_types())
    try:
        wait("the schema", lambda: go(browser, "schema?store=large") or browser.find(".graph, .notice") and browser.has(".graph"))
        assert browser.run(BOXES) == ["billing_folder", "billing_report", "team", "user"], browser.run(BOXES)
        letters = browser.run("return document.querySelector('.row text').getBoundingClientRect().height")
        assert letters >= 12, f"letters are {letters} high"
        groups = browser.run("return [...document.querySelectorAll('.outline summary')].map((it) => it.firstChild.data)")
        areas = ["billing", "build", "crm", "docs", "hr", "legal", "shop", "support"]
        assert groups[0] == "Used by many" and sorted(groups[1:]) == ["In organization", *areas], groups
        assert len(set(texts(browser, ".outline .type"))) == len(texts(browser, ".outline .type")) == 100
        browser.sees("permission approve = approver & view", "#about")
        picture(browser, "hundred-1280-light")
        browser.click("#further")
        assert "billing_space" in browser.run(BOXES) and "organization" not in browser.run(BOXES)
        browser.type("#find", "user" + ENTER)
        assert len(browser.run(BOXES)) == 7 and len(texts(browser, "#about .type")) == 99
        browser.click("#about [data-type=desk]")
        browser.reload()
        browser.sees("desk and its", "#found")
        browser.size(390, 800)
        go(browser, "schema")
        browser.find(".graph")
        picture(browser, "hundred-390-light")
        places = "return ['#find', '#all', '.outline', '.canvas', '.panel'].map((it) => document.querySelector(it).getBoundingClientRect().top + scrollY)"
        before = browser.run(places)
        browser.type("#find", "support_")
        assert browser.run(places) == before
        for control in (".outline [data-type=support_webhook]", "#further", "#all"):
            browser.click(control)
            assert browser.run(places) == before, control
    finally:
        browser.size(1280, 900)
        go(browser, "cluster?store=default")
        browser.sees("default", "#store")


CLINIC = """use attributes
caveat cleared(have int, need int) { have >= need }
caveat among(one string, all list<string>) { one in all }
definition user {
    attribute clearance: int
    attribute departments: set<string>
}
definition record {
    relation reader: user
    permission read = reader & cleared(subject.clearance, level) & among(department, subject.departments)
    attribute level: int
    attribute department: string
    permission urgent = cleared(level, 10)
}
"""


def attributes_are_shown_with_plain_values(browser: Browser) -> None:
    value, store = f"string:{json.dumps(f'R&D #1 é {MARKUP}', ensure_ascii=False)}", ("--store", "clinic")
    quorate("store", "create", "clinic")
    quorate("schema", "write", "-", *store, stdin=CLINIC)
    facts = ["record:r1#reader@user:ann", "record:r1#level@int:3", "user:ann#clearance@int:4"]
    touch([*facts, f"record:r1#department@{value}", f"user:ann#departments@{value}"], *store)
    try:
        go(browser, "relationships?store=clinic&object=record:r1")
        browser.sees(value, "#own")
        assert texts(browser, ".outcome .chip code") == ["read", "urgent"]
        browser.click("#own a[href*=string]")
        browser.sees("user:ann", "#named")
        assert browser.run("return document.querySelector('#ask-object').value") == value
        go(browser, "access?resource=record:r1&permission=read")
        rows_are(browser, ["user:ann"])
        browser.click(".entry summary")
        browser.sees("cleared(subject.clearance, level) is true", ".way")
        browser.sees(value, ".way")
        picture(browser, "attributes-way-1280-light")
        page(browser, "schema")
        wait("no types of values", lambda: browser.run(BOXES) == ["record", "user"])
        assert sorted(texts(browser, ".row.attribute .says")) == ["int", "int", "set<string>", "string"]
        assert texts(browser, "[data-row='record#urgent'] .says") == ["cleared(level, 10)"]
        used = browser.run("return [...document.querySelectorAll('[data-from=\"record#read\"]')].map((it) => it.dataset.to).sort()")
        assert used == ["record#department", "record#level", "record#reader", "user#clearance", "user#departments"], used
        picture(browser, "attributes-1280-light")
        assert browser.run("return window.pwned ?? null") is None
    finally:
        go(browser, "cluster?store=default")
        browser.sees("default", "#store")


def escaped_ids_have_their_text_beside_them(browser: Browser) -> None:
    # The third would turn the text around, and the fourth is no text.
    ids = ["ann=40example=2Ecom", "bo", "cy=E2=80=AE", "di=FF"]
    touch([f"record:Q3=20plan#reader@user:{name}" for name in ids], "--store", "clinic")
    try:
        go(browser, "relationships?store=clinic&object=record:Q3=20plan")
        browser.sees("user:ann=40example=2Ecom", "#own")
        assert texts(browser, "#own bdi") == ["ann@example.com"]
        go(browser, "access?resource=record:Q3=20plan&permission=reader")
        rows_are(browser, [f"user:{name}" for name in ids])
        assert texts(browser, ".entry > summary bdi") == ["ann@example.com"]
        browser.click(".entry summary")
        browser.sees("Q3 plan", ".way")
        picture(browser, "escaped-1280-light")

        ask(browser, "record:Q3 plan", "reader", "user:ann@example.com")
        browser.sees("Allowed", ".answer")
        browser.sees("record:Q3=20plan and user:ann=40example=2Ecom", ".outcome")
        picture(browser, "typed-id-1280-light")
        go(browser, "access?list=objects&subject=user:ann@example.com&type=record&permission=reader")
        rows_are(browser, ["record:Q3=20plan"])
        go(browser, "access?resource=record:Q3+plan&permission=reader")
        rows_are(browser, [f"user:{name}" for name in ids])
        go(browser, "relationships?object=user:ann@example.com")
        browser.sees("record:Q3=20plan", "#named")
    finally:
        go(browser, "cluster?store=default")
        browser.sees("default", "#store")


def nothing_jumps_on_a_telephone(browser: Browser) -> None:
    browser.size(390, 800)
    try:
        for name, last in (("cluster", ".chart"), ("schema", ".graph"), (WHO, ".entry"), ("relationships?object=user:ivo", "#named")):
            go(browser, name)
            browser.reload()
            browser.find(last)
            if name == "cluster":
                wait("the second look", lambda: "–" not in browser.text(".tile.wide"))
            shifts = browser.run(
                """const observer = new PerformanceObserver(() => {});
                observer.observe({ type: 'layout-shift', buffered: true });
                const moved = ({ previousRect: a, currentRect: b }) => a.width > 0 && b.width > 0 && Math.abs(a.top - b.top) > 1;
                return observer.takeRecords().flatMap((it) => it.sources).filter(moved).map((it) => it.node?.outerHTML?.slice(0, 80))"""
            )
            assert shifts == [], (name, shifts)
            sizes = browser.run("return [...document.querySelectorAll('input, select, textarea')].map((it) => getComputedStyle(it).fontSize)")
            assert set(sizes) == {"16px"}, f"{name}: a telephone zooms into smaller letters: {sizes}"
    finally:
        browser.size(1280, 900)


def each_node_has_its_last_hour(browser: Browser) -> None:
    page(browser, "cluster")
    browser.sees("No problems", ".problems")
    assert browser.has("#pulse.good")
    for chart, unit in (("memory", "iB"), ("processor", "%"), ("disk", "free")):
        values = f"[data-chart={chart}] .value"
        wait(chart, lambda values=values, unit=unit: [unit in text for text in texts(browser, values)] == [True] * 3)
    wait("the checks of this session", lambda: browser.has("[data-chart=checks] .series[data-node='1'][d^=M]"))
    for chart in ("lists", "errors", "refusals"):
        browser.find(f"[data-chart={chart}] .series[d^=M]")
    browser.sees(" UTC", ".chart .axis")
    browser.sees("leads in term", ".events")
    lines = browser.run(
        """return import('/assets/hour.js').then(({ lastHour }) => {
            const { element, show } = lastHour();
            show(new Map([['1', [1, 2, 5, 6].map((minute) => ({ minuteMs: (100 + minute) * 60000, cores: 0.5 }))]]));
            return element.querySelector('[data-chart=processor] .series').getAttribute('d');
        })"""
    )
    assert lines == "M54,0.0L55,0.0M58,0.0L59,0.0", f"minutes without a sample are a gap: {lines}"


def a_problem_leads_to_its_runbook(browser: Browser) -> None:
    """After a node has died."""
    page(browser, "cluster")
    browser.sees("2 problems", "#pulse.warn")
    browser.sees("the loss of one more stops writes", ".problems")
    assert browser.has("[data-chart=memory] .series[data-node='3'][d^=M]"), "what it told before stays"
    assert "os error" not in browser.text("main")
    browser.click(".problems [data-code=NO_ANSWER] a")
    browser.sees("A node is down", "h1")
    browser.sees("systemctl start quorate", ".source")
    picture(browser, "runbook-1280-light")
    for section in browser.run("return [...document.querySelectorAll('.prose .runbooks a')].map((link) => link.hash.slice(2))"):
        go(browser, section)
        browser.find(".prose .lead")
        prose = " ".join(texts(browser, ".prose > p, .prose li, .prose td"))
        assert not any(mark in prose for mark in ("**", "`", "](")), f"{section}: {prose}"


@contextmanager
def single_node(key_file: str) -> Iterator[str]:
    """One more node, which is in no cluster; gives the address of its console."""
    listeners = ["--client-listen", address(10), "--peer-listen", address(110), "--console-listen", address(80)]
    command = [BINARY, "serve", "--data-dir", f"{HOME}/single", "--key", KEY, "--key-file", key_file, *listeners]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as node:
        try:
            assert node.stdout and "ready" in node.stdout.readline(), "the node did not start"
            yield f"http://{address(80)}"
        finally:
            node.kill()


def a_key_of_one_store_sees_all_but_the_cluster(browser: Browser) -> None:
    keys, there = f"{HOME}/keys.toml", ("--endpoint", address(10))
    tenant = quorate("key", "create", "tenant", "--scope", "read", "--store", "acme", "--append-to", keys)["key"]
    limited = [
        quorate("key", "create", call.lower(), "--scope", "read", "--only-call", "GetStore", "--only-call", call, "--append-to", keys)["key"]
        for call in ("Watch", "ReflectSchema")
    ]
    with single_node(keys) as console:
        browser.open(console)
        log_in(browser)
        browser.find(".problems .bad[data-code=NO_CLUSTER]")
        assert browser.has("#pulse.bad")
        quorate("cluster", "init", *there)
        browser.sees("one voter", ".problems")
        assert browser.has("#pulse.warn")
        for store in ("acme", "other"):
            quorate("store", "create", store, *there)
        quorate("schema", "write", "-", "--store", "acme", *there, stdin="definition user {}\ndefinition doc {\nrelation viewer: user\n}")
        written = quorate("relationship", "touch", "doc:1#viewer@user:ann", "--store", "acme", *there)

        browser.click("#leave")
        refusals = []
        for key, store in ((KEY, "absent"), (tenant, "absent"), (tenant, "other"), (KEY, MARKUP), (MARKUP, "")):
            browser.type("#wanted-store", store)
            log_in(browser, key)
            refusals.append(wait("a refusal", lambda: browser.text("#said")))
        assert "no store" in refusals[0] and "absent" in refusals[0], refusals
        assert refusals[1] == refusals[2] and "not bound" in refusals[1], f"it does not learn which stores exist: {refusals}"
        assert browser.run("return window.pwned ?? null") is None

        log_in(browser, tenant)
        wait("its schema", lambda: browser.run(BOXES) == ["doc", "user"])
        assert browser.text("#store") == "acme" and not browser.has("[data-page=cluster], #pulse:not([hidden])")
        go(browser, f"access?resource=doc:1&permission=viewer&type=user&mode=exact&zookie={written['zookie']}")
        rows_are(browser, ["user:ann"])
        browser.reload()
        rows_are(browser, ["user:ann"])
        for name, shown in (("changes", "live"), ("points", "This store has none"), ("stores", "bound to"), ("cluster", "2 definitions")):
            go(browser, name)
            browser.sees(shown, "main")
        go(browser, "stores")
        browser.sees("This key may not read this list", "#suspensions")
        browser.sees("acme", "#stores")
        go(browser, "schema?store=other")
        browser.sees("not bound", "main")
        for key, shown in zip(limited, ("History cannot be read", "This key cannot read changes"), strict=True):
            browser.click("#leave")
            browser.type("#wanted-store", "acme")
            log_in(browser, key)
            browser.find("#bar:not([hidden])")
            page(browser, "changes")
            browser.sees(shown, "main")
    # A key that gets no overview learns of the node's death, too.
    browser.sees("This node has not answered since", "#outage")
    browser.open("about:blank")
