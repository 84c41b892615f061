"""Runs the commands of the runbooks with the key that the deployment pages create.

Many of them fail on a healthy node, for example because there is no node 99. So the test only demands that no scope is missing. To
show that a command gets as far as the check of its scopes, it first runs with a key that has a useless scope.
"""

import re
import shlex
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from deploy_files import commands
from harness import Cluster, wait_for
from tools import succeed

KEY_PAGES = [Path("docs/operate/deploying.md"), Path("deploy/kubernetes/README.md")]
RUNBOOKS = [Path("docs/runbook.md"), Path("docs/operate/compromised-account.md")]
# These work on files, or on an output's target. `connect verify` needs a database, and the same scope as `connect sources rows`.
# `migrate` is only named, as the command that keeps a copy.
SKIPPED = ("--version", "audit search", "backup remove", "connect out status", "connect verify", "migrate", "recover")
# The arguments of commands that the runbooks only mention.
ARGUMENTS = {"backup run": "--to backups", "connect wait": "crm --lsn 0/1",
             "store move": "default --to 127.0.0.1:1 --yes"}
REFUSED = "SCOPE_MISSING"
# `backup run` never ends.
BACKUP_RUNS = "wrote the full backup"


def runbook_commands(zookie: str, peer: str) -> list[list[str]]:
    """Each command once, from code blocks and from the text, with values for its placeholders."""
    values = {"NODE": "99", "ZOOKIE": zookie, "LOCATION": "backups", "STORE": "default", "INSTANCE": "9f2c0a1b00c0ffee"}
    flags = {"--endpoint": "", "--peer": f"--peer {peer}", "--at": f"--at {datetime.now(UTC).isoformat()}"}
    lines = set()
    for text in map(Path.read_text, RUNBOOKS):
        lines |= {" ".join(words) for words in commands(text)} | set(re.findall(r"`quorate ([^`]+)`", text))
    found = set()
    for line in lines:
        line = " ".join(line.split())
        for flag, replacement in flags.items():
            line = re.sub(rf"{flag} \S+", replacement, line)
        if not line.startswith(SKIPPED):
            found.add(" ".join([*(values.get(word, word) for word in line.split()), ARGUMENTS.get(line, "")]))
    return [shlex.split(line) for line in sorted(found)]


def check_operator_key_runs_every_runbook(binary: str) -> None:
    created = [scopes for page in KEY_PAGES for scopes in re.findall(r"key create operator --scope (\S+)", page.read_text())]
    assert len(created) == 4 and len(set(created)) == 1, f"the pages create different keys: {created}"
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster(Path(folder), binary, 1, [f"--key-file={folder}/keys.toml"]) as cluster,
    ):
        operator, useless = (
            succeed(binary, "key", "create", name, "--scope", scopes, "--append-to", f"{folder}/keys.toml").strip()
            for name, scopes in (("operator", created[0]), ("useless", "edge"))
        )
        cluster.form()
        Path(folder, "schema.zed").write_text("definition user {}\ndefinition document {\n relation view: user\n}\n")
        cluster.command(0, "schema", "write", f"{folder}/schema.zed")
        # Only the scope `audit` reads the past of a type that has a floor.
        cluster.command(0, "floor", "set", "document=fully-consistent")
        zookie = cluster.command(0, "relationship", "touch", "document:plan#view@user:tom").split()[-1]

        def output(key: str, words: list[str]) -> str:
            env = cluster.environment | {"QUORATE_KEY": key, "QUORATE_ENDPOINT": f"127.0.0.1:{cluster.clients[0]}"}
            log = cluster.log("command")
            log.write_text("")
            cluster.spawn("command", [binary, *words], env=env, cwd=folder)
            process = cluster.processes["command"]
            wait_for(f"{words} ends", lambda: process.poll() is not None or BACKUP_RUNS in log.read_text())
            cluster.kill("command")
            return log.read_text()

        found = runbook_commands(zookie, f"127.0.0.1:{cluster.peers[0]}")
        assert len(found) >= 30, f"only {found}"
        for words in found:
            said = output(useless, words)
            assert REFUSED in said, f"{shlex.join(words)} does not get to the node; add it to ARGUMENTS or SKIPPED: {said}"
            said = output(operator, words)
            assert REFUSED not in said and "BELOW_FLOOR" not in said, f"{shlex.join(words)}: {said}"
