"""Runs the public test suite scim2-tester against a SCIM connector that this script starts and stops.

Usage: scim_session.py QUORATE. Environment: QUORATE_ENDPOINTS, QUORATE_KEY.
"""

import os
import secrets
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

from httpx2 import Client
from scim2_client.engines.httpx2 import SyncSCIMClient
from scim2_tester import Status, check_server

SCHEMA = "definition user {}\ndefinition team {\n relation member: user | team#member\n}\n"
EXAMPLE = Path(__file__).parents[3] / "docs" / "examples" / "idp.toml"
SERVED = "SCIM is served at "


def main(binary: str, home: Path) -> int:
    token = secrets.token_hex(32)
    without_tls = [line for line in EXAMPLE.read_text().splitlines() if not line.startswith(("certificate", "key"))]
    # The suite gives each attribute a new value, externalId too.
    mapping = "\n".join(without_tls).replace("[scim]", "[scim]\nallow_external_id_change = true")
    for name, text in [("idp.toml", mapping), ("scim.token", token), ("schema.zed", SCHEMA)]:
        (home / name).write_text(text)
    os.environ["QUORATE_ENDPOINT"] = os.environ["QUORATE_ENDPOINTS"]
    subprocess.run([binary, "store", "create", "scim"], check=True, stdout=subprocess.DEVNULL)
    os.environ["QUORATE_STORE"] = "scim"
    subprocess.run([binary, "schema", "write", home / "schema.zed"], check=True, stdout=subprocess.DEVNULL)
    os.environ["QUORATE_MAX_SILENCE"] = "15m"
    command = [binary, "connect", "run", str(home / "idp.toml"), "--listen", "127.0.0.1:0", "--exit-with-parent"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as connector:
        assert connector.stderr is not None
        first = connector.stderr.readline().strip()
        assert first.startswith(SERVED), first
        # The connector prints each problem, and would wait once the pipe is full.
        rest = threading.Thread(target=connector.stderr.read, daemon=True)
        rest.start()
        http = Client(base_url=first.removeprefix(SERVED), headers={"Authorization": f"Bearer {token}"}, timeout=30, trust_env=False)
        results = [result for result in check_server(SyncSCIMClient(http), seed=1) if result.status != Status.SKIPPED]
        connector.terminate()
        rest.join()
    # Refused on purpose: it may be meant as a deactivation, and success would leave the user active.
    results = [result for result in results if (result.title, result.attribute) != ("check_remove_attribute", "active")]
    failed = [result for result in results if result.status not in (Status.SUCCESS, Status.COMPLIANT)]
    for result in failed:
        print(f"{result.status.name}: {result.title}: {result.reason}")
    print(f"scim: {len(results) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed or not results else 0


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        sys.exit(main(sys.argv[1], Path(folder)))
