"""Tests the README, the quickstart and the tutorial by running their commands, and runs the examples' validation files.

Usage: manual_session.py PATH-TO-QUORATE. It starts `quorate dev` at QUORATE_BASE_PORT, and the application 99 ports above.

The lines of a page's `sh` blocks run in one shell. Comment lines below a command must be in its output, and a command without
any must succeed. A `text` block after an `sh` block counts as such comments. A `diff` block edits schema.zed.
A `yaml` block is saved as rules.yaml. The README's `python` block runs in that shell, and must leave the relationships as they were.
Other blocks of the tutorial must be quotations from the application.
"""

import os
import re
import select
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
NOTES = ROOT / "docs/examples/notes"
PROGRAM = Path(sys.argv[1]).resolve()
BASE_PORT = int(os.environ["QUORATE_BASE_PORT"])
# Cloning, building, installing and choosing a port, which have been done already.
SKIPPED = ("git clone ", "make ", "export PATH=", "export PORT=", "python3 -m venv ")
END = "end of the command, status "


def blocks(page: str) -> list[tuple[str, str]]:
    output = re.compile(r"^```\n\n```text\n(.*?)(?=^```$)", re.MULTILINE | re.DOTALL)
    text = output.sub(lambda block: textwrap.indent(block[1], "# "), (ROOT / page).read_text())
    return re.findall(r"^```(\w*)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def words(text: str) -> str:
    return " ".join(text.split())


def commands(block: str) -> Iterator[tuple[str, list[str]]]:
    """Each command, and what it must print."""
    for command, comments in re.findall(r"^([^#\n].*)\n((?:#.*\n)*)", block, re.MULTILINE):
        if not command.startswith(SKIPPED):
            on_our_ports = re.sub(r"\b5005([123])\b", lambda port: str(BASE_PORT + int(port[1]) - 1), command)
            yield on_our_ports, [line.removeprefix("# ") for line in comments.splitlines()]


def edit(file: Path, diff: str) -> None:
    before, after = ("".join(line[1:] for line in diff.splitlines(keepends=True) if line[0] != other) for other in "+-")
    assert file.read_text().count(before) == 1, f"{file.name} does not have this once: {before}"
    file.write_text(file.read_text().replace(before, after))


def steps(page: str, home: Path) -> Iterator[tuple[str, list[str]]]:
    """The commands of a page, with what each must print. Files are written when the page gets to them."""
    for language, block in blocks(page):
        if language == "sh":
            yield from commands(block)
        elif language == "diff":
            edit(home / "quorate-notes/schema.zed", block)
        elif language == "yaml":
            (home / "rules.yaml").write_text(block)
        elif language == "python" and page == "README.md":
            (home / "readme.py").write_text(block)
            stored = "quorate relationship read --all --consistency full"
            yield f"{stored} > before && python readme.py && {stored} | diff before - && echo unchanged", ["unchanged"]


def follow(page: str, home: Path, directory: Path) -> None:
    path = os.pathsep.join([str(home), str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(home), "PORT": str(BASE_PORT + 99)}
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                             cwd=directory, env=environment, start_new_session=True)
    assert shell.stdin and shell.stdout
    checked = 0
    try:
        for command, expected in steps(page, home):
            print(f'{{ {command}\n}} </dev/null; echo "\n{END}$?"', file=shell.stdin, flush=True)
            said = ""
            while not (line := shell.stdout.readline()).startswith(END):
                assert line, f"{command}\nended the shell: {said}"
                said += line
            is_right = all(part in said for part in expected) if expected else line == f"{END}0\n" and '"error"' not in said
            assert is_right, f"{command}\n{said}{line}"
            checked += len(expected)
        assert checked, "the page shows no output"
    finally:
        os.killpg(shell.pid, signal.SIGKILL)
        shell.communicate()


def the_readme_can_be_pasted_into_zsh() -> None:
    """An interactive zsh takes a comment for arguments, or for a command."""
    for block in re.findall(r"^```sh\n(.*?)^```$", (ROOT / "README.md").read_text(), re.MULTILINE | re.DOTALL):
        assert not re.search(r"(^|\s)#", block), block


def the_tutorial_quotes_the_application() -> None:
    sources = " ".join(words((NOTES / name).read_text()) for name in ("schema.zed", "app.py"))
    for language, block in blocks("docs/start/tutorial.md"):
        assert language in ("sh", "diff") or words(block) in sources, block


def the_page_about_lists_quotes_the_examples() -> None:
    tested = [ROOT / "tests/filters/drivers.py", ROOT / "tests/filters/drivers.mjs", *(ROOT / "docs/examples/lists").iterdir()]
    tested.append(ROOT / "docs/examples/first_check.py")
    recipes = words(" ".join(file.read_text() for file in tested if file.is_file()))
    for language, block in blocks("docs/develop/lists.md") + blocks("docs/examples/filter-recipes.md"):
        assert not language or words(block) in recipes, block


def the_page_about_watches_has_a_copy_that_resumes() -> None:
    example = ROOT / "docs/examples/watch_copy.py"
    for language, block in blocks("docs/develop/watch.md"):
        assert not language or words(block) in words(example.read_text()), block
    nodes = [f"127.0.0.1:{BASE_PORT + number}" for number in range(3)]
    environment = {"QUORATE_KEY": "quorate-dev", "QUORATE_ENDPOINT": ",".join(nodes)}

    def quorate(*arguments: str) -> str:
        return subprocess.run([PROGRAM, *arguments], env=environment, capture_output=True, text=True, check=True).stdout

    def stored() -> int:
        return len(quorate("relationship", "read", "--all", "--consistency", "full").splitlines())

    # The copy reaches the cluster through a relay, so that its connection can be cut.
    with socket.create_server(("127.0.0.1", 0)) as relay:
        relay.settimeout(60)
        through_relay = {**environment, "QUORATE_ENDPOINT": f"127.0.0.1:{relay.getsockname()[1]}"}
        with subprocess.Popen([sys.executable, "-B", example], env=through_relay, stdout=subprocess.PIPE, text=True) as copy:
            try:
                for port, operation in (BASE_PORT, "touch"), (BASE_PORT + 1, "delete"), (BASE_PORT + 2, None):
                    relay_until(f"{stored()} relationships at ", copy, relay, port)
                    if operation:
                        quorate("relationship", operation, "document:watched#viewer@user:ada")
            finally:
                copy.kill()


def relay_until(expected: str, program: subprocess.Popen[str], relay: socket.socket, port: int) -> None:
    """Connects the next client of `relay` to `port`, and cuts the connection when the program has printed `expected`."""
    assert program.stdout
    printed = b""
    with relay.accept()[0] as client, socket.create_connection(("127.0.0.1", port)) as node:
        while not re.search(f"^{expected}", printed.decode(), re.MULTILINE):
            ready = select.select([client, node, program.stdout], [], [], 60)[0]
            data = os.read(ready[0].fileno(), 65536) if ready else b""
            assert data, f"expected `{expected}`, but the program printed {printed!r}"
            if ready[0] is program.stdout:
                printed += data
            else:
                (node if ready[0] is client else client).sendall(data)


def the_recipes_are_proved() -> None:
    files = [*sorted((ROOT / "docs/examples/recipes").iterdir()), NOTES / "schema.yaml"]
    ran = subprocess.run([PROGRAM, "validate", *files], capture_output=True, text=True, check=False, env={})
    proved = re.findall(r": ok \([1-9].* [1-9]\d* invariants? proved\)$", ran.stdout, re.MULTILINE)
    assert (ran.returncode, ran.stderr, len(proved)) == (0, "", len(files)), ran.stdout + ran.stderr


def passes(name: str, test: Callable[..., None], *arguments: object) -> bool:
    try:
        test(*arguments)
    except AssertionError as error:
        print(f"manual: {name} ... FAILED\n{error}")
        return False
    print(f"manual: {name} ... ok")
    return True


def main() -> int:
    of_files = (the_recipes_are_proved, the_tutorial_quotes_the_application, the_page_about_lists_quotes_the_examples)
    results = [passes(test.__name__, test) for test in (*of_files, the_readme_can_be_pasted_into_zsh)]
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        (home / "quorate").symlink_to(PROGRAM)
        command = [str(PROGRAM), "dev", "--dir", str(home / "dev"), "--base-port", str(BASE_PORT)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as cluster:
            try:
                assert cluster.stdout and "cluster ready\n" in cluster.stdout, "the cluster did not start"
                for page, directory in ("README.md", home), ("docs/start/quickstart.md", home), ("docs/start/tutorial.md", ROOT):
                    results.append(passes(page, follow, page, home, directory))
                results.append(passes("docs/develop/watch.md", the_page_about_watches_has_a_copy_that_resumes))
            finally:
                cluster.terminate()
    print(f"manual: {results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
