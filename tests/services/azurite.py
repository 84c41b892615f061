"""An encrypted continuous backup on Azurite, Azure's emulator: through an outage, a killed process and a change to a SAS token.
Each restore must have exactly the relationships of its state.

Usage: azurite.py PATH-TO-QUORATE PATH-TO-AZURITE-BLOB
"""

import base64
import json
import random
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

from azure.storage.blob import ContainerClient, generate_container_sas  # type: ignore[import-not-found]
from harness import Cluster, Processes, end_on_signals, free_ports, scratch_folder, wait_for

ACCOUNT, CONTAINER = "quorate", "backups"
LOCATION = f"az://{CONTAINER}/quorate"
# These keys protect nothing.
ACCOUNT_KEY = base64.b64encode(b"the key of the test account").decode()
PUBLIC_KEY = "age17ucvl075culpqy55qzcpt3zqtpkhlzjvw4uy0tf93p5cp3yfqdlq5t39xt"
PRIVATE_KEY = "AGE-SECRET-KEY-1WWWS9K7WA9VDSEQH59HD0MQ02QX7VWMSQ4VNXY0D2PXLA6ZQTMASCYK8NV"
SCHEMA = "definition user {}\ndefinition document { relation viewer: user }"
PATIENCE_S = 300


class Azurite(Processes):
    """A server with one account and one container, which keeps its data over restarts."""

    def __init__(self, folder: Path, program: str) -> None:
        super().__init__(folder, "azurite")
        self.program, [self.port] = program, free_ports(1)
        self.endpoint = f"http://127.0.0.1:{self.port}/{ACCOUNT}"
        self.container = ContainerClient(self.endpoint, CONTAINER, {"account_name": ACCOUNT, "account_key": ACCOUNT_KEY})

    def start(self) -> None:
        flags = ["--blobHost=127.0.0.1", f"--blobPort={self.port}", f"--location={self.folder}", "--silent"]
        environment = self.environment | {"AZURITE_ACCOUNTS": f"{ACCOUNT}:{ACCOUNT_KEY}"}
        self.spawn("server", [self.program, *flags, "--disableTelemetry", "--skipApiVersionCheck"], env=environment)
        self.await_output("server", "successfully listens", PATIENCE_S)

    def objects(self) -> set[str]:
        return set(self.container.list_blob_names())

    def has_object_of_several_blocks(self) -> bool:
        return any(len(self.container.get_blob_client(name).get_block_list()[0]) > 1 for name in self.objects())


class Backup(Processes):
    """Runs the commands that use the backup location, with the variables that the manual names."""

    def __init__(self, folder: Path, cluster: Cluster, endpoint: str) -> None:
        super().__init__(folder, "backup")
        self.cluster = cluster
        self.environment = {name: value for name, value in self.environment.items() if not name.startswith("AZURE_")}
        self.environment |= {"AZURE_STORAGE_ACCOUNT_NAME": ACCOUNT, "AZURE_STORAGE_ACCOUNT_KEY": ACCOUNT_KEY}
        self.environment |= {"AZURE_STORAGE_ENDPOINT": endpoint, "AZURE_ALLOW_HTTP": "true"}
        (folder / "backup.key").write_text(PRIVATE_KEY)
        self.decrypt = f"--decrypt-with={folder}/backup.key"

    def use_sas_token(self) -> None:
        expiry = datetime.now(UTC) + timedelta(days=1)
        token = generate_container_sas(ACCOUNT, CONTAINER, ACCOUNT_KEY, permission="rcwdl", expiry=expiry)
        del self.environment["AZURE_STORAGE_ACCOUNT_KEY"]
        self.environment["AZURE_STORAGE_SAS_TOKEN"] = token

    def start(self, *flags: str) -> None:
        words = ["backup", "run", "--to", LOCATION, "--encrypt-to", PUBLIC_KEY, *flags, *self.cluster.connection_flags()]
        self.spawn("run", [self.cluster.binary, *words])

    def command(self, *words: str, check: bool = True) -> str:
        done = subprocess.run([self.cluster.binary, *words], env=self.environment, capture_output=True, text=True, check=False)
        assert not check or done.returncode == 0, (words, done.stderr)
        return done.stdout

    def await_caught_up(self) -> None:
        applied = self.cluster.figures(0)['quorate_log_position{position="applied"}']

        def has_caught_up() -> bool:
            listed = map(json.loads, self.command("backup", "list", LOCATION, "--json", check=False).splitlines())
            return any(it["log"]["index"] >= applied for it in listed)

        wait_for(f"the backup reaches index {applied:.0f}", has_caught_up, PATIENCE_S, pause=1)

    def require_restored(self, name: str, expected: set[str], *flags: str) -> None:
        with Cluster(self.folder, self.cluster.binary, 1, name=name) as restored:
            self.command("restore", "--from", LOCATION, self.decrypt, f"--data-dir={restored.data(0)}", *flags)
            restored.start(0)
            restored.await_ready(0)
            found = set(restored.command(0, "relationship", "read", "--all", "--consistency=full", "--timeout=2m").splitlines())
        assert found == expected, (name, "extra", sorted(found - expected)[:5], "missing", sorted(expected - found)[:5])
        print(f"azurite: the restore {name} has its {len(found)} relationships", flush=True)


class Writer:
    """Changes the cluster, and knows which relationships the cluster has."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.chance = cluster, random.Random(1)
        (cluster.folder / "schema.zed").write_text(SCHEMA)
        cluster.command(0, "schema", "write", str(cluster.folder / "schema.zed"))
        # Long random ids cannot be compressed, so a file of the node becomes larger than one block of an upload.
        self.relationships = {self.relationship(500) for _ in range(12_000)}
        (cluster.folder / "import").write_text("\n".join(sorted(self.relationships)))
        cluster.command(0, "relationship", "import", str(cluster.folder / "import"), "--batch=200", "--timeout=2m")

    def relationship(self, id_bytes: int) -> str:
        return f"document:{self.chance.randbytes(id_bytes).hex()}#viewer@user:{self.chance.randbytes(id_bytes).hex()}"

    def grant_and_revoke(self) -> str:
        """Returns the zookie of the last write."""
        granted, revoked = [self.relationship(4) for _ in range(20)], self.chance.sample(sorted(self.relationships), 10)
        self.relationships = self.relationships.union(granted).difference(revoked)
        self.cluster.command(0, "relationship", "touch", *granted)
        return str(json.loads(self.cluster.command(0, "relationship", "delete", *revoked, "--json"))["zookie"])


def exercise(azurite: Azurite, cluster: Cluster, backup: Backup) -> None:
    writer = Writer(cluster)
    backup.start()
    backup.await_caught_up()
    assert azurite.has_object_of_several_blocks()

    azurite.stop("server")
    zookie = writer.grant_and_revoke()
    at_zookie = writer.relationships
    azurite.start()
    writer.grant_and_revoke()
    backup.await_caught_up()

    backup.kill("run")
    writer.grant_and_revoke()
    backup.use_sas_token()
    backup.start()
    backup.await_caught_up()
    backup.stop("run")
    backup.command("backup", "verify", LOCATION, "--restore", backup.decrypt)
    backup.require_restored("at-a-zookie", at_zookie, f"--at={zookie}")
    backup.require_restored("from-the-log", writer.relationships)

    first_backup = {name for name in azurite.objects() if ".sst" in name}
    assert first_backup, azurite.objects()
    backup.start("--keep=1s", "--full-every=5s")
    wait_for("retention removes the first backup", lambda: first_backup.isdisjoint(azurite.objects()), PATIENCE_S, pause=1)
    writer.grant_and_revoke()
    backup.await_caught_up()
    backup.stop("run")
    cluster.end()
    backup.require_restored("after-retention", writer.relationships)


def main(binary: str, program: str) -> None:
    end_on_signals()
    with (
        scratch_folder(binary) as folder,
        Azurite(folder / "azurite", program) as azurite,
        Cluster(folder, binary, 1) as cluster,
        Backup(folder, cluster, azurite.endpoint) as backup,
    ):
        azurite.start()
        azurite.container.create_container()
        cluster.form()
        exercise(azurite, cluster, backup)
    print("azurite: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
