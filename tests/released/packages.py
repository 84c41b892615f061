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
    # There is no other kind. If a correct program could notice a change that the changelog does not list, the package is at fault.
    kind: Literal["a listed change", "a test of internals", "a test of a wrong result", "an error that is now a right answer"]
    # For a listed change, words of its item in one of the pages `CHANGELOG`.
    reason: str
    failing: str
    instead: str


CHANGELOG = ["CHANGELOG.md", "changelog/2.0.0.md"]
LOADERS = "a filter is in `with_loader_criteria`, in a loader's `and_()`"
NO_FLOORS = "a quiet watch no longer calls `GetFloors` every 20 seconds"
PRISMA = "give `toPrisma` the database"
RESUME = "while a node is down, `resume` can fail with the effect `unknown`, like other writes"
WITH_BLOCK = "a task that a `with` block started has a watch"

# For the tests of the last release. Each release empties the list.
EXCUSES: list[Excuse] = [
    Excuse(
        "tests/sdk/calls.py",
        "a_conditional_answer_is_never_true",
        "a listed change",
        "`InvalidRequest`, which names the value, if the filter would be empty",
        failing='dialect="sqlite")',
        instead='dialect="sqlite", columns={"owner": "owner_id"})',
    ),
    Excuse(
        "tests/sdk/calls.py",
        "reads_are_fully_consistent_and_revocations_wait",
        "a listed change",
        "For the former speed, pass `wait=False`",
        failing='client.grant("note:1", "viewer", "user:ann")',
        instead='client.grant("note:1", "viewer", "user:ann", wait=False)',
    ),
    Excuse(
        "tests/sdk/failover.py",
        "a_resume_is_sent_once_if_its_key_is_refused",
        "a listed change",
        "a node of 2.0.0 needs feature level 16",
        failing="""relay.script("Resume", lose_request, below_level_16)
        assert client.resume("user:ann")["ended"] == 1
        relay.script("Resume", below_level_16, lose_response())
        with raises("Unavailable", effect="unknown"):
            client.resume("user:ann")
        assert relay.sent("Resume", KEY_HEADER)[1:] == [None]""",
        instead="""relay.script("Resume", lose_request)
        assert client.resume("user:ann")["ended"] == 1""",
    ),
    Excuse(
        "tests/sdk/failover.py",
        "a_refused_resume_beside_a_dead_node_has_no_effect",
        "a listed change",
        RESUME,
        failing='raises("KeyRefused", effect="none")',
        instead='raises("KeyRefused")',
    ),
    Excuse(
        "tests/sdk/faults.py",
        "an_outage_raises_and_the_client_recovers",
        "a listed change",
        RESUME,
        failing="""effect="none"):
                store.client.resume(""",
        instead="""effect="unknown"):
                store.client.resume(""",
    ),
    Excuse(
        "tests/sdk/lasting_failures.py",
        "a_quiet_watch_keeps_its_stream_also_without_a_quorum",
        "a listed change",
        NO_FLOORS,
        failing='wait_for("GetFloors", lambda: all(calls_of(store, "GetFloors") > before for store, before in asked))',
        instead="wait(steps, 20)",
    ),
    Excuse(
        "tests/sdk/lasting_failures.py",
        "a_quiet_watch_keeps_its_stream_also_without_a_quorum",
        "a listed change",
        "UNAVAILABLE from a node that exceeds the maximum staleness",
        failing="assert_quiet([store for store in stores if store.driver.is_package], 12)",
        instead="assert len(unfinished(stores, steps, 12)) == len(stores)",
    ),
    Excuse(
        "tests/sdk/lasting_failures.py",
        "a_question_for_the_zookie_holds_up_a_watch_only_briefly",
        "a listed change",
        NO_FLOORS,
        failing="""relay.script("GetFloors", then=hold)
        [changes] = running_watches(store, [relay.port])""",
        instead="""import itertools
        start = store.client.grant(*VIEWER)["zookie"]
        store.client.grant(*LARGE)
        relay.script("Watch", time_out)
        relay.faults["GetFloors"] = itertools.repeat(hold)
        changes = store.connect(relay.port).watch(after=start)
        next_updates(changes, 1)""",
    ),
    Excuse(
        "tests/sdk/python/test_sqlalchemy.py",
        "test_related_rows_are_filtered_by_a_loaders_criteria",
        "a listed change",
        LOADERS,
        failing="notes = session.scalars(sa.select(Note).options(load(Note.replies.and_(condition)))).unique()",
        instead='pytest.skip("a loader takes no filter")',
    ),
    Excuse(
        "tests/sdk/python/test_sqlalchemy.py",
        "test_the_manuals_recipe_for_related_rows_outlasts_a_commit",
        "a listed change",
        LOADERS,
        failing='criteria = sa.orm.with_loader_criteria(Note, permitted(client, session, Note, "view", ("user", user)))',
        instead='pytest.skip("a loader takes no filter")',
    ),
    Excuse(
        "tests/sdk/python/test_sqlalchemy.py",
        "test_related_rows_are_tested_by_their_own_discriminator",
        "a listed change",
        LOADERS,
        failing="""criteria)).unique().one()
    assert sorted(it.id for it in getattr(folder, name)) == expected""",
        instead=""")).unique().one()
    related = sa.select(model).where(model.folder_id == folder.id, permitted(client, session, model, "view", "user:cleo"))
    assert sorted(it.id for it in session.scalars(related)) == expected""",
    ),
    Excuse(
        "tests/sdk/python/test_watches.py",
        "test_a_block_of_a_used_client_ends_only_the_watches_that_it_created",
        "a listed change",
        WITH_BLOCK,
        failing="await asyncio.to_thread(client.watch), await in_task(client.watch)",
        instead="await asyncio.get_running_loop().run_in_executor(None, client.watch)",
    ),
    Excuse(
        "tests/sdk/python/test_watches.py",
        "test_nested_and_overlapping_blocks_each_end_their_own_watches",
        "a listed change",
        WITH_BLOCK,
        failing="inner, other = client.watch(), asyncio.create_task(job())",
        instead="""import contextvars
                inner, other = client.watch(), asyncio.create_task(job(), context=contextvars.Context())""",
    ),
    Excuse(
        "tests/sdk/node/package.test.mjs",
        "a filter without await throws, and so does a form that would be wrong",
        "a listed change",
        PRISMA,
        failing="condition }), /would round/",
        instead="condition }, { dialect: 'postgresql' }), /would round/",
    ),
    Excuse(
        "tests/sdk/node/package.test.mjs",
        "no ban is lost if Prisma splits the first longest list",
        "a listed change",
        PRISMA,
        failing="'key' } })",
        instead="'key' } }, { dialect: 'postgresql' })",
    ),
    Excuse(
        "docs/develop/typescript.md",
        "import { toPrisma }",
        "a listed change",
        PRISMA,
        failing="[toPrisma(plan),",
        instead="[toPrisma(plan, { dialect: 'postgresql' }),",
    ),
]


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
    if excuse.kind == "a listed change" and not any(excuse.reason in (ROOT / page).read_text() for page in CHANGELOG):
        sys.exit(f"FAILED: the excuse of {excuse.test} quotes what the changelog does not say: {excuse.reason}")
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
    # Or the release would replace today's linters in that directory with its own.
    os.environ.pop("CARGO_TARGET_DIR", None)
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
