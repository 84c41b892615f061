"""Runs an earlier commit's tests of the packages for Python and Node.js against the packages of this checkout.

Those tests include the examples of that commit's python.md and typescript.md. Its tutorial's application is tested too.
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

    release: str
    file: str
    test: str
    # There is no other kind. If a correct program could notice the change, the package is at fault.
    kind: Literal["a test of internals", "a test of a wrong result", "an error that is now a right answer"]
    reason: str
    failing: str
    instead: str


EXCUSES = [
    Excuse(
        "1.4.0",
        "tests/sdk/python/test_client.py",
        "test_one_async_client_serves_tasks_and_several_loops",
        "a test of internals",
        "the private dictionary of channels has moved",
        failing="len(async_quorate._channels)",
        instead="len(async_quorate._channels._by_loop)",
    ),
    Excuse(
        "1.4.0",
        "tests/sdk/calls.py",
        "a_slow_call_gets_more_time_and_a_rate_limit_a_pause",
        "a test of internals",
        "the first attempt may now run until the call's deadline, beside the second",
        failing="relay.calls[0].seconds_left < 21 < relay.calls[1].seconds_left",
        instead="21 < relay.calls[1].seconds_left",
    ),
    Excuse(
        "1.4.0",
        "tests/sdk/calls.py",
        "a_write_whose_answer_is_lost_takes_effect_once",
        "an error that is now a right answer",
        "a resume has an idempotency key, so its retry succeeds, and still leaves the later suspension alone",
        failing="""with raises("Unavailable", effect="unknown"):
            client.resume("user:ann")
        assert relay.sent("Resume", KEY_HEADER) == [None] and""",
        instead="""assert client.resume("user:ann")["ended"] == 1 and""",
    ),
    Excuse(
        "1.5.0",
        "tests/sdk/python/test_sqlalchemy.py",
        "test_a_filter_never_selects_a_class_of_another_type",
        "an error that is now a right answer",
        "a base class lists the rows of its own type",
        failing="""with pytest.raises(InvalidRequest, match="Memo declares another"):
        permitted(client, session, Paper, "view", "user:bob")""",
        instead="""client.write_schema(client.call("ReadSchema")["schemaText"] + " definition paper { relation view: user }")
    client.write([touch(("paper", it), "view", "user:bob") for it in (2, 3, 4)])
    assert session.scalars(sa.select(Paper.id).where(permitted(client, session, Paper, "view", "user:bob"))).all() == [2]""",
    ),
    Excuse(
        "1.5.0",
        "tests/sdk/python/test_django.py",
        "test_a_filter_is_refused_for_a_subclass_of_another_type",
        "an error that is now a right answer",
        "Paper.objects returns only instances of Paper, also for the rows of its child",
        failing="""with pytest.raises(InvalidRequest, match="Contract declares another"):
        permitted(client, Paper, "view", "user:ann")""",
        instead="""Paper.objects.filter(permitted(client, Paper, "view", "user:ann"))""",
    ),
    Excuse(
        "1.5.0",
        "tests/sdk/python/test_django.py",
        "test_a_filter_is_refused_for_a_subclass_of_another_type",
        "an error that is now a right answer",
        "Letter.objects returns only instances of Letter, whatever manager its proxy has",
        failing="""with pytest.raises(InvalidRequest, match="Draft declares another"):
        permitted(client, Letter, "view", "user:ann")""",
        instead="""Letter.objects.filter(permitted(client, Letter, "view", "user:ann"))""",
    ),
    Excuse(
        "1.5.0",
        "tests/sdk/python/test_django.py",
        "test_a_subclass_with_its_own_primary_key_must_keep_the_id",
        "an error that is now a right answer",
        "the filter is right for Ticket.objects, and is refused only in a query of the subclass",
        failing="""    permitted(client, Ticket, "view", "user:ann")""",
        instead="""    NumberedTicket.objects.filter(permitted(client, Ticket, "view", "user:ann"))""",
    ),
    *(
        Excuse(
            release,
            "tests/sdk/python/test_client.py",
            "test_the_refusal_of_an_address_names_the_setting",
            "a test of a wrong result",
            "in a store with an OpenFGA model, the hint to escape ids lifted suspensions",
            failing=f'match="escape_ids"):\n        client.{call}(',
            instead=f'match="ann=40example=2Ecom"):\n        client.{call}(',
        )
        for release in ("1.4.0", "1.5.0", "1.6.0")
        for call in ("grant", "check")
    ),
]


def git(*arguments: str) -> bytes:
    return subprocess.run(["git", "-C", ROOT, *arguments], check=True, stdout=subprocess.PIPE).stdout


def check_out(commit: str, tree: Path) -> str:
    """Writes the commit's files, but with today's packages. Returns the commit's version."""
    subprocess.run(["tar", "-x", "-C", tree], input=git("archive", commit), check=True)
    if not (tree / "tests/sdk/run").exists():
        sys.exit(f"{commit} has no packages yet: name 1.4.0 or a later commit")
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
            if excuse.release == version:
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
