"""Opens the data that each release has stored. Each case has namespaces of its own, since stored data fixes the nodes' ports."""

import argparse
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import killed
import sources
import stopped
from harness.processes import end_on_signals
from nodes import Site

DATA = Path(__file__).resolve().parents[1] / "data"
Step = Callable[[Site], None]
# Each case, with the archive that it opens. The slowest comes first.
CASES: dict[str, tuple[str, Step]] = {
    "sources": ("sources", sources.check),
    "killed": ("killed", killed.check),
    "nodes": ("nodes", stopped.check_nodes),
    "recover": ("nodes", stopped.check_recovery),
    "backup": ("backup", partial(stopped.check_backup, "backup")),
    "continuous": ("continuous", partial(stopped.check_backup, "continuous")),
}
# Each archive, and the major and minor version from which every release has it.
FIRST_VERSIONS = {"nodes": (0, 1), "backup": (0, 1), "continuous": (1, 0), "killed": (1, 7), "sources": (1, 7)}
# Each writer, by the archive that it writes last.
WRITERS: dict[str, Step] = {"nodes": stopped.write, "killed": killed.write, "sources": sources.write}
# Backups store their location, and RocksDB stores the host's name. Writers show them these, in place of this machine's.
NEUTRAL_DIRECTORY, NEUTRAL_HOST = Path("/srv"), "localhost"


def run_inside(args: argparse.Namespace) -> None:
    """Runs one step, in the namespaces that `passes` has made for it."""
    assert not any(name.startswith("e") for _, name in socket.if_nameindex()), "this needs a network namespace"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    release, name = args.inside.split("/")
    home = args.home / f"{release}-{name}"
    home.mkdir()
    if args.add:
        socket.sethostname(NEUTRAL_HOST)
        subprocess.run(["mount", "--bind", home, NEUTRAL_DIRECTORY], check=True)
        home = NEUTRAL_DIRECTORY
    with ExitStack() as stack:
        step = WRITERS[name] if args.add else CASES[name][1]
        step(Site(args.binary, home, args.data / release, stack))


def passes(args: argparse.Namespace, flags: list[str], name: str) -> bool:
    since = time.monotonic()
    home = args.home / ("write" if flags else "check")
    home.mkdir(exist_ok=True)
    script = [sys.executable, __file__, args.binary, str(home), f"--data={args.data}", f"--inside={name}", *flags]
    command = ["unshare", "--net", "--mount", "--uts", *script]
    ran = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    outcome = "FAILED" if ran.returncode else "written" if flags else "ok"
    print(f"{ran.stdout}stored data {name} ({time.monotonic() - since:.0f} s): {outcome}", flush=True)
    return ran.returncode == 0


def add_release(args: argparse.Namespace) -> str:
    """Writes the archives that the binary's version lacks, and returns that version. Never replaces an archive."""
    version = subprocess.run([args.binary, "--version"], check=True, capture_output=True, text=True).stdout.split()[1]
    (args.data / version).mkdir(parents=True, exist_ok=True)
    for name in WRITERS:
        if (args.data / version / f"{name}.tar.xz").exists():
            print(f"stored data {version}/{name}: exists, and stays as it is")
        elif not passes(args, ["--add"], f"{version}/{name}"):
            sys.exit(1)
    return version


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("home", type=Path)
    parser.add_argument("--only", nargs="+", default=[""], metavar="TEXT", help="the cases with one of these in RELEASE/CASE")
    parser.add_argument("--add", action="store_true", help="first write the data of the binary's version; then open only that")
    parser.add_argument("--data", type=lambda text: Path(text).resolve(), default=DATA, help="has a directory for each release")
    parser.add_argument("--jobs", type=int, default=3)
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    args = parser.parse_args()
    end_on_signals()
    if args.inside:
        run_inside(args)
        return 0
    releases = [args.data / add_release(args)] if args.add else sorted(args.data.iterdir())
    names = [
        f"{release.name}/{case}"
        for case, (archive, _) in CASES.items()
        for release in releases
        if tuple(map(int, release.name.split(".")[:2])) >= FIRST_VERSIONS[archive]
    ]
    selected = [name for name in names if any(text in name for text in args.only)]
    if not selected:
        sys.exit(f"--only {' '.join(args.only)} selects none of: {', '.join(names)}")
    with ThreadPoolExecutor(args.jobs) as pool:
        results = list(pool.map(partial(passes, args, []), selected))
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return int(not all(results))


if __name__ == "__main__":
    sys.exit(main())
