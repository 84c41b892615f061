"""Browser tests of the console in an outage: its own node is frozen or dead, or has no quorum. Each has a cluster of its own, with
three regions, a backup and a connector.
"""

import shlex
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from browser import Browser, wait
from harness import KEY, Cluster, free_ports
from pages import BINARY, HOME, go, log_in, picture, pictures, texts
from playground import EXAMPLE_HOLDS, validated

REGIONS = ("east", "north", "west")
SCHEMA = "definition user {}\ndefinition document {\n relation viewer: user\n relation reader: user\n}\n"
CHECK = "explain?resource=document:plan&permission=viewer&subject=user:ann"
# The pages that read a store, each with the element that holds its error.
READERS = {
    "schema": "main",
    CHECK: ".outcome",
    "access?resource=document:plan&permission=viewer": ".outcome",
    "relationships": ".outcome",
    "changes": "main",
    "points": "main",
    "stores": "#sources",
}


class ConsoleCluster(Cluster):
    """Three nodes with consoles, each in its own region."""

    def __init__(self, name: str) -> None:
        super().__init__(Path(HOME, name), BINARY)
        self.consoles = free_ports(3)

    def listeners(self, number: int) -> list[str]:
        return [*super().listeners(number), f"--console-listen=127.0.0.1:{self.consoles[number]}", f"--node-region={REGIONS[number]}"]

    def console(self, number: int) -> str:
        return f"http://127.0.0.1:{self.consoles[number]}/"

    def write(self, name: str, text: str) -> str:
        """Writes a file, and returns its path."""
        (self.folder / name).write_text(text, encoding="utf-8")
        return str(self.folder / name)

    def grant(self, number: int, user: str) -> None:
        """Repeats a write until the cluster takes it."""
        command = [BINARY, "relationship", "touch", f"document:plan#viewer@user:{user}", "--store", "acme", *self.connection_flags([number])]
        wait("a write", lambda: subprocess.run(command, env=self.environment, capture_output=True, check=False).returncode == 0, 60)


@contextmanager
def signed_in(browser: Browser, name: str) -> Iterator[ConsoleCluster]:
    """A new cluster, with the browser on the page of the cluster of its first node, in the store `acme`."""
    with ConsoleCluster(name) as cluster:
        cluster.form()
        cluster.command(0, "store", "create", "acme")
        cluster.command(0, "schema", "write", cluster.write("schema.zed", SCHEMA), "--store", "acme")
        cluster.grant(0, "ann")
        mapping = cluster.write("hr.toml", 'source = "hr"\nrelations = ["document#reader"]\n')
        rows = cluster.write("hr.jsonl", '{"key": "1", "version": 1, "relationships": ["document:plan#reader@user:not an id"]}\n')
        cluster.command(0, "connect", "run", mapping, "--source", rows, "--once", "--store", "acme")
        cluster.spawn("backup", [BINARY, "backup", "run", "--to", str(cluster.folder / "backups"), *cluster.connection_flags()])
        try:
            browser.open(f"{cluster.console(0)}#/cluster?store=acme")
            log_in(browser, KEY)
            browser.sees("acme", "#store")
            yield cluster
        finally:
            browser.size(1280, 900)
            browser.open("about:blank")


def short_name(address: str) -> str:
    return address.split("?")[0]


def await_allowed(browser: Browser) -> None:
    """Repeats the check, which may fail during an election."""

    def is_allowed() -> bool:
        browser.click(".ask button[type=submit]")
        browser.find(".outcome:not([aria-busy]) > *")
        return browser.has(".answer.good")

    wait("an answer", is_allowed, 60)


def each_page_says_that_its_node_is_silent(browser: Browser) -> None:
    with signed_in(browser, "silent") as cluster:
        wait("the regions", lambda: texts(browser, ".region h2") == list(REGIONS))
        browser.sees(" s behind", ".lead", timeout=60)
        browser.find(".problems [data-code=ROWS_FAILED]")
        wait("no notice", lambda: not browser.text("#outage"))
        picture(browser, "regions-1280-light")

        # A frozen node leaves the stream of changes open.
        go(browser, "changes")
        browser.sees("New writes appear live", "main")
        cluster.processes[0].send_signal(signal.SIGSTOP)
        browser.sees("This node has not answered since", "#outage")
        browser.sees("new ones do not appear", "main")
        picture(browser, "frozen-changes-1280-light")
        cluster.processes[0].send_signal(signal.SIGCONT)
        browser.sees("New writes appear live", "main", timeout=60)

        go(browser, "cluster")
        browser.find(".tiles")
        cluster.kill(0)
        browser.sees("this node cannot be reached", "#outage")
        browser.sees("no answer", "#pulse.bad")
        assert not browser.has(".problems, .tiles, .node, #clients table"), "no old figure is shown"
        assert not any(words in browser.text("main") for words in ("as reported by", "s behind", "This minute")), browser.text("main")
        assert texts(browser, "#outage li") == [f"Node {at + 1} at 127.0.0.1:{cluster.clients[at]}, in {REGIONS[at]}" for at in (1, 2)]
        pictures(browser, "dead-cluster")
        words = shlex.split(browser.text("#outage .command"))[1:]
        status = subprocess.run([BINARY, *words, "--key", KEY], env=cluster.environment, capture_output=True, text=True, timeout=60, check=False)
        assert status.returncode == 0 and "no answer" in status.stdout, status
        browser.click("#outage a[href*=runbook]")
        browser.sees("A node is down", "h1")

        for address, place in {**READERS, "playground": ".verdict"}.items():
            go(browser, address)
            browser.sees("this node cannot be reached", place)
            assert "This node has not answered since" in browser.text("#outage"), address
            picture(browser, f"dead-{short_name(address)}")

        go(browser, "changes")
        cluster.start(0)
        cluster.grant(1, "bob")
        browser.sees("user:bob", ".changes", timeout=60)
        wait("no notice", lambda: not browser.text("#outage") and "New writes appear live" in browser.text("main"), 60)

        go(browser, CHECK)
        cluster.kill(0)
        browser.sees("this node cannot be reached", "#outage")
        browser.click("#outage li a")
        log_in(browser, KEY)
        assert browser.run("return location.href").startswith(cluster.console(1))
        await_allowed(browser)


def without_a_quorum_queries_fail_and_the_cluster_is_shown(browser: Browser) -> None:
    with signed_in(browser, "minority") as cluster:
        go(browser, CHECK)
        browser.sees("Allowed", ".answer")
        cluster.kill(1)
        cluster.kill(2)
        browser.sees("This node reaches no quorum", "#outage")

        go(browser, "cluster")
        browser.reload()
        browser.find(".problems [data-code=NO_MAJORITY]")
        assert len(texts(browser, ".node.bad")) == 2
        assert "matching" not in browser.text(".tiles"), "one node cannot be compared"
        pictures(browser, "minority-cluster")
        go(browser, "playground")
        browser.reload()
        validated(browser, EXAMPLE_HOLDS)

        wait("a stale node", lambda: cluster.figures(0).get("quorate_ready") == 0, 60)
        for address, place in READERS.items():
            go(browser, address)
            browser.find(f"{place} .notice.bad")
            browser.sees("no quorum", "#outage")
            assert not browser.has(".answer, .entry, .graph, .notice.none"), address
            picture(browser, f"minority-{short_name(address)}")

        for store in ("default", "acme"):
            browser.click("#leave")
            browser.open(f"{cluster.console(0)}#/cluster?store={store}")
            browser.reload()
            log_in(browser, KEY)
            browser.find(".problems [data-code=NO_MAJORITY]")
            browser.run("document.querySelector('.problems [data-code=NO_MAJORITY] a').click()")
            browser.sees("No leader", "h1")
            browser.reload()
            browser.sees("No leader", "h1")

        go(browser, CHECK)
        browser.find("main .notice.bad")
        assert browser.has("#bar:not([hidden])") and not browser.has(".answer")
        picture(browser, "minority-link")

        cluster.start(1)
        wait("the store", lambda: browser.has("#ask-subject"), 60)
        wait("a quorum", lambda: not browser.text("#outage"), 60)
        await_allowed(browser)


STEPS = (
    each_page_says_that_its_node_is_silent,
    without_a_quorum_queries_fail_and_the_cluster_is_shown,
)
