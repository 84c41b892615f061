"""Runs the last release's tests of the packages for Python and Node.js against the packages of this checkout.

Those tests include the examples of that release's python.md and typescript.md. Its tutorial's application is tested too.
Every test must pass, apart from the statements in EXCUSES.

Usage: packages.py COMMIT PATH-TO-QUORATE [ARGUMENT-OF-tests/sdk/run...]
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

ROOT = Path(__file__).resolve().parents[2]
# All that the packages are built from.
SOURCES = ("src/sdk", "proto", "Cargo.toml")


@dataclass(frozen=True)
class Excuse:
    """A statement of a released test that fails today. Only that statement is replaced, so the rest of its test still counts."""

    file: str
    test: str
    # There is no other kind. If a correct program could notice the change, the package is at fault.
    kind: Literal["a test of internals", "a test of a wrong result", "an error that is now a right answer"]
    reason: str
    failing: str
    instead: str


# For the tests of the last release. Each release empties the list.
EXCUSES: list[Excuse] = []


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", "-C", ROOT, *arguments], check=True, stdout=subprocess.PIPE).stdout


def check_out(commit: str, tree: Path) -> str:
    """Writes the commit's files, but with today's packages. Returns the commit's version."""
    subprocess.run(["tar", "-x", "-C", tree], input=git("archive", commit), check=True)
    version: str = re.findall(r'^version = "(.*)"$', (tree / "Cargo.toml").read_text(), re.MULTILINE)[0]
    for source in SOURCES:
        if (tree / source).is_dir():
            shutil.rmtree(tree / source)
    for name in git("ls-files", "-z", "--cached", "--others", "--exclude-standard", *SOURCES).decode().split("\0"):
        if (ROOT / name).is_file():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, tree / name)
    return version


def apply(excuse: Excuse, tree: Path) -> None:
    path = tree / excuse.file
    before, name, rest = path.read_text().partition(f"def {excuse.test}(" if path.suffix == ".py" else excuse.test)
    body = re.split(r"^(?:def |test\()", rest, maxsplit=1, flags=re.MULTILINE)[0]
    if body.count(excuse.failing) != 1:
        # A commit after the release keeps the release's version, and may have changed the test.
        print(f"not excused, since it lacks the statement: {excuse.test}", flush=True)
        return
    path.write_text(before + name + rest.replace(excuse.failing, excuse.instead, 1))
    print(f"excused in {excuse.test}, as {excuse.kind}: {excuse.reason}", flush=True)


def passes(tree: Path, binary: Path, arguments: list[str]) -> bool:
    packages = subprocess.run([tree / "tests/sdk/run", binary, "--only", "python,node", *arguments], cwd=tree, check=False)
    pytest = [f"{binary.parent}/sdk/python/bin/python", "-B", "-m", "pytest", "--quiet", "-p", "no:cacheprovider"]
    tutorial = subprocess.run(pytest, cwd=tree / "docs/examples/notes", env=os.environ | {"QUORATE": str(binary)}, check=False)
    return packages.returncode == tutorial.returncode == 0


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    commit, program = sys.argv[1], Path(sys.argv[2]).resolve()
    try:
        git("rev-parse", "--quiet", "--verify", "--end-of-options", f"{commit}^{{commit}}")
    except subprocess.CalledProcessError:
        sys.exit(f"{commit} is neither a file nor a commit of this repository")
    with tempfile.TemporaryDirectory() as folder:
        version = check_out(commit, Path(folder))
        for excuse in EXCUSES:
            apply(excuse, Path(folder))
        # The tests keep their dependencies beside the binary, and each release has its own.
        binary = program.parent / "released" / version / "quorate"
        binary.parent.mkdir(parents=True, exist_ok=True)
        binary.unlink(missing_ok=True)
        os.link(program, binary)
        try:
            has_passed = passes(Path(folder), binary, sys.argv[3:])
        finally:
            binary.unlink()
    if not has_passed:
        sys.exit(f"FAILED: today's packages break the tests of {commit} ({version})")
    print(f"ok: today's packages pass the tests of {commit} ({version})")


if __name__ == "__main__":
    main()
