"""The entry point of the web console's browser tests: goes through the console page by page, in one browser."""

import json
import os
import subprocess
import sys
import traceback

import accessibility
import drafts
import incidents
import long_lists
import outages
import playground
import proofs
import workbench
from browser import Browser, wait
from pages import BASE, BINARY, CHROMIUM, HERE, HOME, KEY, MARKUP, PICTURES, ask, go, index_of, log_in, page, quorate

WIDTHS = (1280, 390)


def a_wrong_key_shows_nothing(browser):
    browser.open(BASE + "/")
    browser.find("#key")
    assert browser.run("return document.activeElement.id") == "key", "the key can be typed in at once"
    log_in(browser, "wrong")
    browser.sees("does not know the key", ".login")
    assert not browser.has(".node"), "no node is shown"
    assert browser.run("return sessionStorage.length") == 0, "a wrong key is not kept"


def a_key_shows_three_nodes(browser):
    log_in(browser)
    wait("three nodes", lambda: browser.run("return document.querySelectorAll('.node').length") == 3)
    states = browser.run("return [...document.querySelectorAll('.node')].map((node) => node.dataset.state).sort()")
    assert states == ["follower", "follower", "leader"], states
    lineage = quorate("cluster", "status")["lineage"]
    browser.sees(lineage, "h1")
    wait("rates", lambda: "–" not in browser.text(".node.leads dl"))
    kept = browser.run("return [sessionStorage.length, localStorage.length, document.cookie]")
    assert kept == [1, 0, ""], kept
    browser.run("location.reload()")
    wait("the key is kept for the tab", lambda: browser.run("return document.querySelectorAll('.node').length") == 3)
    browser.command("Network.enable", {})
    browser.command("Network.setBlockedURLs", {"urls": ["*/cluster/overview"]})
    browser.run("location.reload()")
    browser.sees("Trying again", "main")
    browser.command("Network.setBlockedURLs", {"urls": []})
    wait("it is kept without an answer, too", lambda: browser.run("return document.querySelectorAll('.node').length") == 3)


def the_schema_is_a_graph(browser):
    with open(f"{HERE}/vault.zed", encoding="utf-8") as file:
        quorate("schema", "write", "-", stdin=file.read())
    page(browser, "schema")
    browser.find(".graph")
    boxes = browser.run("return [...document.querySelectorAll('.box')].map((box) => box.dataset.definition).sort()")
    assert boxes == ["document", "folder", "group", "user"], boxes
    rows = browser.run("return [...document.querySelectorAll('.row.permission')].map((row) => row.dataset.row).sort()")
    assert rows == ["document#edit", "document#view", "folder#edit", "folder#view"], rows
    relations = browser.run("return document.querySelectorAll('.row.relation').length")
    assert relations == 7, relations
    edges = browser.run(
        "return [...document.querySelectorAll('.edge')].map((e) => [e.dataset.from, e.dataset.to, e.classList[1]].join(' '))"
    )
    for edge in (
        "document#parent folder holds",
        "document#viewer group#member holds",
        "document#viewer user holds",
        "group#member group#member holds",
        "document#view document#banned uses",
        "document#view folder#view arrow",
        "document#edit folder#edit arrow",
        "folder#view folder#edit uses",
    ):
        assert edge in edges, f"{edge} is not among {edges}"
    assert len(edges) == len(set(edges)) == 21, sorted(edges)
    overlaps = browser.run(
        """const boxes = [...document.querySelectorAll('.frame')].map((frame) => frame.getBoundingClientRect());
        return boxes.some((a, at) => boxes.slice(at + 1).some((b) =>
            a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom))"""
    )
    assert not overlaps, "boxes overlap"
    browser.sees("A ban beats everything.", ".source")


def the_graph_is_for_keyboards_too(browser):
    browser.run("document.querySelector('[data-row=\"document#view\"]').focus()")
    browser.press("\ue007")
    browser.sees("= (viewer + edit + parent->view) - banned", ".panel")
    lit = browser.run("return [...document.querySelectorAll('.row.lit')].map((row) => row.dataset.row)")
    assert "folder#owner" in lit and "group#member" in lit, lit
    browser.press("\ue00c")
    browser.sees("Select a relation", ".panel")


def many_types():
    """A schema with as many types as a product has after some years; a hub that most of them lead to."""
    with open(f"{HERE}/vault.zed", encoding="utf-8") as file:
        text = file.read()
    for number in range(36):
        parent = f"part_{number // 3}" if number > 2 else "folder"
        text += f"""
definition part_{number} {{
    relation parent: {parent}
    relation owner: user | group#member
    relation approver_of_the_quarterly_report: user
    permission edit = owner + parent->edit
    permission view = edit + approver_of_the_quarterly_report + parent->view
}}
"""
    return text


def a_type_is_found_among_many(browser):
    with open(f"{HERE}/vault.zed", encoding="utf-8") as file:
        vault = file.read()
    quorate("schema", "write", "-", stdin=many_types())
    try:
        page(browser, "cluster")
        page(browser, "schema")
        count = "return document.querySelectorAll('.box').length"
        browser.click("#all")
        wait("40 types", lambda: browser.run(count) == 40)
        browser.type("#find", "part_1")
        browser.sees("11 types", "#found")
        in_sight = """const [box, frame] = ['[data-definition=part_1]', '.canvas'].map((it) => document.querySelector(it).getBoundingClientRect());
            return box.left >= frame.left - 1 && box.right <= frame.right + 1 && box.top >= frame.top - 1 && box.bottom <= frame.bottom + 1"""
        assert browser.run(in_sight), "the first one is scrolled to"
        os.makedirs(PICTURES, exist_ok=True)
        browser.picture(f"{PICTURES}/many-1280-light.png")
        browser.press("\ue007")
        browser.sees("its 6 neighbours", "#found")
        near = sorted(browser.run("return [...document.querySelectorAll('.box')].map((box) => box.dataset.definition)"))
        assert near == ["folder", "group", "part_1", "part_3", "part_4", "part_5", "user"], near
        browser.picture(f"{PICTURES}/neighbours-1280-light.png")
        browser.size(390, 900)
        assert browser.run("return document.documentElement.scrollWidth") <= 390
        browser.picture(f"{PICTURES}/neighbours-390-light.png")
        browser.size(1280, 900)
        browser.click("#all")
        wait("all again", lambda: browser.run(count) == 40)
        browser.run("document.querySelector('.zoom [aria-label=\"Fit everything\"]').click()")
        hidden = browser.run(
            "const it = document.querySelector('.canvas'); return [it.scrollWidth - it.clientWidth, it.scrollHeight - it.clientHeight]"
        )
        assert max(hidden) <= 1, hidden
        browser.picture(f"{PICTURES}/fitted-1280-light.png")
        browser.run("document.querySelector('.graph [data-type=folder]').focus()")
        browser.press("\ue007")
        browser.sees("folder and its", "#found")
    finally:
        browser.size(1280, 900)
        quorate("schema", "write", "-", stdin=vault)


def checks_are_explained(browser):
    ask(browser, "document:roadmap", "view", "user:ada")
    browser.sees("Allowed", ".answer")
    browser.sees("document:roadmap#parent@folder:plans", ".proof")
    wait("the times of writes", lambda: " UTC by " in browser.text(".proof .notes"))
    quorate("relationship", "touch", "document:minutes#viewer@user:ada", "--reason", MARKUP)
    ask(browser, "document:minutes", "view", "user:ada")
    browser.sees(f": {MARKUP}", ".proof .record")
    record = quorate("relationship", "log", "document:minutes")["write"]
    browser.sees(f"{record['time'][:19].replace('T', ' ')} UTC by {record['key']}", ".proof .record")
    quorate("relationship", "delete", "document:minutes#viewer@user:ada")
    ask(browser, "document:roadmap", "view", "user:ivo")
    browser.sees("Denied", ".answer")
    browser.sees("document:roadmap#banned@user:ivo", ".proof")
    browser.sees("denies", ".proof")
    token = browser.text(".token code")
    shown = browser.text(".answer")
    assert str(quorate("zookie", "inspect", token)["index"]) in shown, shown


def a_condition_says_what_it_needs(browser):
    context = json.dumps({"wanted": MARKUP})
    quorate("relationship", "touch", f"document:safe#viewer@user:eve[here:{context}]")
    ask(browser, "document:safe", "view", "user:eve")
    browser.sees("Conditional", ".answer")
    assert browser.text(".chips").strip() == "place"
    browser.sees("needs place", ".proof")
    browser.sees(json.dumps(MARKUP), ".proof")
    browser.click(".outcome button.quiet")
    assert json.loads(browser.run("return document.querySelector('#ask-context').value")) == {"place": ""}
    ask(browser, "document:safe", "view", "user:eve", json.dumps({"place": MARKUP}))
    browser.sees("Allowed", ".answer")
    ask(browser, "document:safe", "view", "user:eve", json.dumps({"place": "elsewhere"}))
    browser.sees("Denied", ".answer")


def invalid_checks_show_their_errors(browser):
    ask(browser, f"{MARKUP}:safe", "view", "user:eve")
    wait("an error", lambda: browser.has(".outcome .notice.bad"))
    ask(browser, f"document:{MARKUP}", "view", "user:eve")
    browser.sees("Denied", ".answer")
    assert not browser.has("main img")
    ask(browser, "document:safe", "view", "user:eve", "{")
    browser.sees("The context is not valid JSON", ".outcome")
    ask(browser, "document:safe", "absent", "user:eve")
    browser.sees("UNKNOWN_RELATION_OR_PERMISSION", ".outcome")
    browser.size(390, 900)
    ask(browser, f"{'a-long-name' * 20}!:safe", "view", "user:eve")
    box = browser.run("const box = document.querySelector('.outcome .notice.bad'); return [box.scrollWidth, box.clientWidth]")
    browser.picture(f"{PICTURES}/mistake-390-light.png")
    browser.size(1280, 900)
    assert box[0] <= box[1], f"the text is {box[0]} wide in a box of {box[1]}"


def changes_appear_as_they_happen(browser):
    page(browser, "changes")
    browser.sees("new schema", ".changes")
    written = quorate("relationship", "touch", "document:fresh#viewer@user:zoe")
    browser.sees("document:fresh#viewer@user:zoe", ".changes")
    first = browser.run("return document.querySelector('.change').dataset.index")
    assert first == index_of(written), (first, written)
    record = quorate("relationship", "log", "document:fresh")["write"]
    gone = quorate("relationship", "delete", "document:fresh#viewer@user:zoe", "--reason", MARKUP)
    wait("the newest is first", lambda: browser.run("return document.querySelector('.change').dataset.index") == index_of(gone))
    browser.sees("delete", ".change")
    browser.sees(f"by {record['key']}: {MARKUP}", ".change .record")
    browser.sees(f"{record['time'][:19].replace('T', ' ')} UTC", ".changes")
    browser.sees(json.dumps({"wanted": MARKUP}, separators=(",", ":")), ".changes")


def an_administrator_sees_the_cluster_keys(browser):
    quorate("key", "create", "<b>hr</b>", "--cluster", "--scope=write", "--only-relation=org#member", "--expires=1d", "--reason=HR-7")
    page(browser, "keys")
    for text in ("<b>hr</b>", "only-relation org#member", "soon", "HR-7"):
        browser.sees(text, "tr[data-key]")
    quorate("key", "remove", "<b>hr</b>", "--cluster")


def enforcement_points_show_their_state_and_mode(browser):
    page(browser, "points")
    browser.sees("This store has none", "main")
    command = [BINARY, "edge", "run", "--permission", "document#view", "--name", "gateway", "--listen", "127.0.0.1:0"]
    edge = subprocess.Popen([*command, "--exit-with-parent"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
    try:
        point = "tr[data-state=enforcing]"
        browser.sees("gateway", point)
        browser.sees("document#view", point)
        assert not browser.has(".modes"), "everything is enforced"
        quorate("edge", "mode", "document", "shadow")
        browser.sees("document shadow", ".modes")
        browser.sees("shadow", point)
        os.makedirs(PICTURES, exist_ok=True)
        browser.picture(f"{PICTURES}/points-1280-light.png")
        # A process that is killed says no farewell.
        edge.kill()
        browser.find("tr[data-state=silent]")
        browser.sees("1 silent", "main")
    finally:
        edge.kill()
        edge.wait()
        quorate("edge", "mode", "document", "default")


def read_leases_are_shown_with_their_share(browser):
    page(browser, "cluster")
    assert "Local reads" not in browser.text("main")
    # Free ports of this run's block, in which the console is at 70.
    port = int(BASE.rsplit(":", 1)[1]) + 25
    address = f"127.0.0.1:{port}"
    command = [BINARY, "serve", "--data-dir", f"{HOME}/south", "--key", KEY, "--node-region", "south", "--exit-with-parent"]
    command += ["--client-listen", address, "--peer-listen", f"127.0.0.1:{port + 100}"]
    environment = {name: value for name, value in os.environ.items() if name not in ("QUORATE_KEY", "QUORATE_ENDPOINT")}
    node = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    try:
        assert node.stdout.readline().startswith(b"ready ")
        peer = quorate("cluster", "status")["members"][0]["peer_address"]
        quorate("cluster", "join", "--learner", "--peer", peer, "--endpoint", address)
        browser.sees("south", ".regions")
        quorate("cluster", "local-reads", "south")
        browser.sees("writes wait for node 4", ".tiles")
        holder = ".node[data-node='4'] dl"
        browser.sees("held", holder)
        check = ["permission", "check", "document:plan", "view", "user:tom", "--consistency", "full", "--endpoint", address]
        wait("only local reads", lambda: quorate(*check) and "100%" in browser.text(holder))
        assert "Read lease" not in browser.text(".node.leads dl")
        browser.picture(f"{PICTURES}/local-reads-1280-light.png")
        quorate("cluster", "local-reads", "--none")
        wait("they are off", lambda: "Local reads" not in browser.text("main"))
        quorate("cluster", "remove", "4")
    finally:
        node.kill()
        node.wait()


def names_never_become_markup(browser):
    for name in ("schema", "changes", "cluster", "explain", "points"):
        page(browser, name)
        wait("the page", lambda: browser.run("return document.querySelector('main').innerText.length") > 30)
        foreign = 'main img, main script, main iframe, main a:not([href^="#/"])'
        found = browser.run("return [window.pwned ?? null, document.querySelectorAll(arguments[0]).length]", foreign)
        assert found == [None, 0], (name, found)


def pictures_are_taken(browser):
    os.makedirs(PICTURES, exist_ok=True)
    for scheme in ("light", "dark"):
        browser.scheme(scheme)
        for width in WIDTHS:
            browser.size(width, 900)
            for name in ("cluster", "schema", "changes", "explain", "access", "relationships", "points"):
                page(browser, name)
                wait("the page", lambda: browser.run("return document.querySelector('main').innerText.length") > 80)
                if name == "schema":
                    browser.find(".graph")
                if name == "explain":
                    go(browser, "explain?resource=document:roadmap&permission=view&subject=user:ivo")
                    browser.find(".proof")
                if name == "access":
                    go(browser, "access?list=objects&subject=user:ada&type=document&permission=view")
                    browser.click(".entry[data-name='document:roadmap'] summary")
                    browser.find(".proof")
                if name == "relationships":
                    go(browser, "relationships?object=folder:plans")
                    browser.find("#named")
                wide = browser.run("return document.documentElement.scrollWidth")
                assert wide <= width, f"{name} is {wide} wide on a screen of {width}"
                browser.picture(f"{PICTURES}/{name}-{width}-{scheme}.png")
    browser.scheme("light")
    browser.size(1280, 900)


def a_node_that_dies_goes_red(browser):
    page(browser, "cluster")
    wait("all answer", lambda: browser.run("return document.querySelectorAll('.node.bad').length") == 0)
    os.kill(process_of(f"{HOME}/dev/node-3"), 9)
    browser.find(".node.bad[data-node='3'][data-state='no answer']")
    browser.sees("Node 3 does not answer", "main")
    border = browser.run(
        "const style = getComputedStyle(document.querySelector('.node.bad')); return [style.borderColor, style.getPropertyValue('--bad')]"
    )
    red = browser.run(
        "const probe = document.createElement('i'); probe.style.color = arguments[0]; document.body.append(probe);"
        "const is = getComputedStyle(probe).color; probe.remove(); return is",
        border[1],
    )
    assert border[0] == red, (border, red)
    wait("another leads", lambda: browser.has(".node.leads"))
    browser.picture(f"{PICTURES}/silent-1280-light.png")


def process_of(data):
    for process in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{process}/cmdline", encoding="utf-8") as file:
                if data in file.read().split("\0"):
                    return int(process)
        except OSError:
            continue
    raise AssertionError(f"no process works on {data}")


def the_console_requests_only_its_node_and_logs_no_errors(browser):
    browser.gather()
    urls = {request["url"] for request in browser.requests}
    assert len(browser.requests) > 30, len(browser.requests)
    elsewhere = [url for url in urls if not url.startswith(BASE + "/")]
    assert not elsewhere, elsewhere
    keyed = [request for request in browser.requests if KEY in request["url"]]
    assert not keyed, "a key stands in an address"
    # The wrong key, and the queries that were mistakes, are told by the browser as well.
    told = [text for text in browser.complaints if "Failed to load resource" not in text]
    assert not told, told


def a_script_that_got_in_would_not_run(browser):
    refused = browser.run(
        """try { document.body.innerHTML = '<b>x</b>'; return 'taken'; } catch (error) { return error.name; }"""
    )
    assert refused == "TypeError", refused
    browser.run(
        """const button = document.createElement('button'); button.setAttribute('id', 'trap');
        try { button.setAttribute('onclick', 'window.pwned = 1'); } catch { return; }
        document.body.append(button); button.click();"""
    )
    assert browser.run("return window.pwned ?? null") is None, "an inline handler ran"


def the_key_can_be_forgotten(browser):
    browser.click("#leave")
    browser.find("#key")
    assert browser.run("return sessionStorage.length") == 0
    assert not browser.has(".node")


def another_store_can_be_looked_at(browser):
    quorate("store", "create", "acme")
    quorate("schema", "write", "-", "--store", "acme", stdin="definition robot {}\n")
    browser.type("#wanted-store", "acme")
    log_in(browser)
    page(browser, "schema")
    boxes = "return [...document.querySelectorAll('.box')].map((box) => box.dataset.definition)"
    wait("the schema of that store", lambda: browser.run(boxes) == ["robot"])


def an_openfga_model_is_a_graph_too(browser):
    model = """model
  schema 1.1
type user
type group
  relations
    define member: [user, group#member]
type doc
  relations
    define parent: [doc]
    define can-view: viewer but not banned
    define banned: [user]
    define viewer: [user, user:*, group#member] or viewer from parent
"""
    quorate("store", "create", "wiki", "--language", "openfga")
    quorate("schema", "write", "-", "--store", "wiki", stdin=model)
    quorate("relationship", "touch", "doc:1#viewer@user:anne@example.org", "--store", "wiki")
    browser.click("#leave")
    browser.type("#wanted-store", "wiki")
    log_in(browser)
    page(browser, "schema")
    browser.find(".graph")
    edges = browser.run(
        "return [...document.querySelectorAll('.edge')].map((e) => [e.dataset.from, e.dataset.to, e.classList[1]].join(' '))"
    )
    for edge in (
        "doc#can-view doc#viewer uses",
        "doc#can-view doc#banned uses",
        "doc#viewer doc#parent uses",
        "doc#viewer doc#viewer arrow",
        "doc#viewer group#member holds",
        "doc#viewer user holds",
        "group#member group#member holds",
    ):
        assert edge in edges, f"{edge} is not among {edges}"
    browser.sees("define can-view: viewer but not banned", ".source")
    ask(browser, "doc:1", "can-view", "user:anne@example.org")
    browser.sees("Allowed", ".answer")


STEPS = (
    a_wrong_key_shows_nothing,
    a_key_shows_three_nodes,
    the_schema_is_a_graph,
    the_graph_is_for_keyboards_too,
    a_type_is_found_among_many,
    checks_are_explained,
    a_condition_says_what_it_needs,
    invalid_checks_show_their_errors,
    changes_appear_as_they_happen,
    an_administrator_sees_the_cluster_keys,
    enforcement_points_show_their_state_and_mode,
    workbench.the_access_page_lists_subjects_with_their_paths,
    workbench.a_query_names_no_consistency_unless_one_is_chosen,
    workbench.objects_come_in_pages_of_one_state,
    workbench.relationships_lead_from_link_to_link,
    workbench.the_past_is_read_at_a_zookie,
    workbench.the_past_is_read_at_a_time_under_a_floor_too,
    workbench.a_suspension_is_named_as_the_reason,
    workbench.a_link_and_a_reload_keep_the_form,
    workbench.a_keyboard_is_enough,
    workbench.markup_stays_text_in_every_field,
    workbench.a_hundred_types_open_grouped_from_one_outwards,
    workbench.attributes_are_shown_with_plain_values,
    workbench.escaped_ids_have_their_text_beside_them,
    workbench.nothing_jumps_on_a_telephone,
    workbench.each_node_has_its_last_hour,
    *incidents.STEPS,
    *long_lists.STEPS,
    *playground.STEPS,
    *drafts.STEPS,
    *proofs.STEPS,
    names_never_become_markup,
    pictures_are_taken,
    read_leases_are_shown_with_their_share,
    a_node_that_dies_goes_red,
    workbench.a_problem_leads_to_its_runbook,
    the_console_requests_only_its_node_and_logs_no_errors,
    a_script_that_got_in_would_not_run,
    the_key_can_be_forgotten,
    another_store_can_be_looked_at,
    an_openfga_model_is_a_graph_too,
    workbench.a_key_of_one_store_sees_all_but_the_cluster,
    *outages.STEPS,
    accessibility.contrast_labels_and_headings_are_accessible,
)


def main():
    failed = 0
    browser = Browser("chromedriver", CHROMIUM, HOME, accessibility.measure)
    try:
        browser.size(1280, 900)
        for step in STEPS:
            name = step.__name__.replace("_", " ")
            try:
                step(browser)
                print(f"ok      {name}", flush=True)
            except Exception:  # noqa: BLE001  each step says for itself what went wrong
                failed += 1
                print(f"FAILED  {name}\n{traceback.format_exc()}", flush=True)
    finally:
        browser.close()
    print(f"pictures of the pages are in {PICTURES}")
    print(f"{len(STEPS) - failed} passed, {failed} failed")
    return 1 if failed else 0


sys.exit(main())
