"""Helpers for the checks of deploy/: run a command, and skip a check if a program that it needs is not installed."""

import shutil
import subprocess


class Skip(Exception):
    """A tool that a check needs is not on this machine. `name` is its name in TEST_MAY_SKIP."""

    def __init__(self, name: str, reason: str) -> None:
        super().__init__(reason)
        self.name = name


def run(*command, env=None, stdin=None):
    """The exit code and both outputs of a command, as text."""
    done = subprocess.run(command, env=env, input=stdin, capture_output=True, text=True, timeout=120)
    return done.returncode, done.stdout, done.stderr


def need(tool):
    """Skips the check where `tool` is not on the PATH."""
    if shutil.which(tool) is None:
        raise Skip(tool, f"{tool} is not on this machine")


def succeed(*command, **options):
    """The standard output of a command that must succeed."""
    code, out, err = run(*command, **options)
    assert code == 0, f"{' '.join(command)} exits with {code}: {(err or out).strip()}"
    return out
