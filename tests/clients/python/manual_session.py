"""The README, the quickstart and the tutorial, as a reader follows them, and the validation files of the examples.

Usage: manual_session.py PATH-TO-QUORATE. It starts `quorate dev` at QUORATE_BASE_PORT, and the application 99 ports above.

The lines of a page's `sh` blocks run in one shell. Comment lines below a command must be in its output, and a command without
any must succeed. A `diff` block edits schema.zed. Other blocks of the tutorial must be quotations from the application.
"""

import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
NOTES = ROOT / "docs/examples/notes"
PROGRAM = Path(sys.argv[1]).resolve()
BASE_PORT = int(os.environ["QUORATE_BASE_PORT"])
# Building, installing and choosing a port, which have been done already.
SKIPPED = ("make ", "export PATH=", "export PORT=", "python3 -m venv ")
END = "end of the command, status "


def blocks(page: str) -> list[tuple[str, str]]:
    return re.findall(r"^```(\w*)\n(.*?)^```$", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)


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


def follow(page: str, home: Path) -> None:
    path = os.pathsep.join([str(home), str(Path(sys.executable).parent), os.environ["PATH"]])
    environment = {"PATH": path, "HOME": str(home), "PORT": str(BASE_PORT + 99)}
    shell = subprocess.Popen(["bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                             cwd=ROOT, env=environment, start_new_session=True)
    assert shell.stdin and shell.stdout
    checked = 0
    try:
        for language, block in blocks(page):
            if language == "diff":
                edit(home / "quorate-notes/schema.zed", block)
            for command, expected in commands(block) if language == "sh" else ():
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


def the_tutorial_quotes_the_application() -> None:
    sources = " ".join(words((NOTES / name).read_text()) for name in ("schema.zed", "app.py", "permissions.py"))
    for language, block in blocks("docs/start/tutorial.md"):
        assert language in ("sh", "diff") or words(block) in sources, block


def the_page_about_lists_quotes_the_examples() -> None:
    files = {"python": "first_check.py", "js": "first_check.mjs", "go": "first_check.go", "java": "FirstCheck.java"}
    adapters = "".join((ROOT / "tests/peers/filters" / name).read_text() for name in ("session.py", "prisma.mjs"))
    for language, block in blocks("docs/develop/lists.md"):
        assert not language or words(block) in words((ROOT / "docs/examples" / files[language]).read_text() + adapters), block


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
    results = [passes(test.__name__, test) for test in of_files]
    with tempfile.TemporaryDirectory() as folder:
        home = Path(folder)
        (home / "quorate").symlink_to(PROGRAM)
        command = [str(PROGRAM), "dev", "--dir", str(home / "dev"), "--base-port", str(BASE_PORT)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as cluster:
            try:
                assert cluster.stdout and "cluster ready\n" in cluster.stdout, "the cluster did not start"
                for page in ("README.md", "docs/start/quickstart.md", "docs/start/tutorial.md"):
                    results.append(passes(page, follow, page, home))
            finally:
                cluster.terminate()
    print(f"manual: {results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
