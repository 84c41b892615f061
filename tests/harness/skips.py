"""The rule of the script `skip`, for tests in Python."""

import subprocess
import sys
from pathlib import Path


def may_skip(name: str, reason: str) -> bool:
    """Reports a test that cannot run. The test has failed unless this returns True."""
    sys.stdout.flush()
    return subprocess.run([Path(__file__).with_name("skip"), name, reason], check=False).returncode == 0
