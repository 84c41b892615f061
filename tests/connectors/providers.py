"""PostgreSQL as providers run it: their addresses and certificates, a pooler, policies, and generated columns."""

import shutil
import subprocess

from harness.network import accepts, free_ports
from harness.processes import wait_for
from postgres_faults import Database
from rule import NAME, OLD, PATIENCE, Site, await_healthy

ECDSA = "-newkey ec -pkeyopt ec_paramgen_curve:P-256"
NAMED, LEAF = f"-addext subjectAltName=DNS:{NAME}", "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE"
CERTIFICATES = {"ca": "-newkey rsa:2048", "other": ECDSA, "host": f"{ECDSA} {NAMED} {LEAF}", "self": f"{ECDSA} {NAMED} -sha384"}
# For each certificate of the server: the host, the options, and a part of the error, if any. The system trusts `ca`.
ADDRESSES = {
    "host": [
        (NAME, "sslmode=require&channel_binding=require", ""),
        (NAME, "sslrootcert=system&target_session_attrs=read-write&options=-c%20work_mem%3D1MB", ""),
        (OLD, "sslmode=verify-ca&sslrootcert={0}/ca.crt", ""),
        (OLD, "sslmode=verify-full&sslrootcert={0}/ca.crt", "not valid for name"),
        (OLD, "sslmode=verify-ca", "not valid for name"),
        (NAME, "sslmode=require&sslrootcert={0}/other.crt", "certificate"),
        (NAME, "sslmode=disable&channel_binding=require", "SCRAM-SHA-256-PLUS"),
        (NAME, "user=postgres&channel_binding=require", "SCRAM-SHA-256-PLUS"),
        (NAME, "target_session_attrs=standby", "target_session_attrs"),
    ],
    "self": [
        (NAME, "sslrootcert={0}/self.crt&channel_binding=require", ""),
        (OLD, "sslrootcert={0}/self.crt", "not valid for name"),
        (NAME, "sslmode=verify-ca&sslrootcert={0}/ca.crt", "certificate"),
        (NAME, "sslmode=require", "sslrootcert=FILE"),
    ],
}


def addresses(site: Site, database: Database) -> None:
    folder = database.old.folder
    for name, flags in CERTIFICATES.items():
        command = f"openssl req -x509 -nodes -subj /CN={name} -keyout {name}.key -out {name}.crt {flags}"
        subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        shutil.chown(folder / f"{name}.key", "nobody")
    site.cluster.environment["SSL_CERT_FILE"] = f"{folder}/ca.crt"
    for name, cases in ADDRESSES.items():
        settings = f"ssl=on\nssl_cert_file='{folder}/{name}.crt'\nssl_key_file='{folder}/{name}.key'\n"
        (database.old.data / "postgresql.auto.conf").write_text(settings)
        database.sql("SELECT pg_reload_conf()")

        def is_loaded(name: str = name) -> bool:
            return database.sql("SHOW ssl_cert_file").endswith(f"{name}.crt")

        wait_for("the server has the certificate", is_loaded)
        for host, options, expected in cases:
            url = f"postgresql://quorate@{host}:{database.old.port}/postgres?{options.format(folder)}"
            error = site.failure("connect", "check", *site.source_flags("stream", url))
            assert expected in error if expected else not error, f"{url}: {error}"


def pooler_and_policies(site: Site, database: Database) -> None:
    folder, [port] = database.old.folder, free_ports(1)
    server = f"host=127.0.0.1 port={database.old.port} dbname=postgres"
    (folder / "users").write_text('"quorate" "first"\n')
    (folder / "pooler.ini").write_text(
        f"[databases]\nsession={server}\nshared={server} pool_mode=transaction\n[pgbouncer]\nlisten_addr=127.0.0.1\n"
        f"listen_port={port}\nunix_socket_dir=\nauth_type=scram-sha-256\nauth_file={folder}/users\n"
    )
    site.cluster.spawn("pooler", ["pgbouncer", "-u", "nobody", str(folder / "pooler.ini")])
    wait_for("the pooler listens", lambda: accepts(port))
    url = f"postgresql://quorate@127.0.0.1:{port}"
    assert "pool_mode = session" in site.failure("connect", "out", "run", *database.output_flags("shares", f"{url}/shared"))
    assert database.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0"

    database.sql("ALTER TABLE shares ENABLE ROW LEVEL SECURITY; CREATE POLICY everything ON shares TO reader USING (true)")
    database.sql("CREATE TABLE notes (); ALTER TABLE notes ENABLE ROW LEVEL SECURITY; GRANT SELECT ON notes TO public")
    outputs = [database.output(name, f"{url}/session") for name in ("shares", "pages")]
    await_healthy(outputs, True)
    database.sql("CREATE POLICY hiding ON shares AS RESTRICTIVE FOR DELETE USING (who <> 'tom')")
    database.share("delete")
    site.cluster.await_output("shares", "BYPASSRLS", PATIENCE)
    database.sql("DROP POLICY hiding ON shares")
    await_healthy(outputs, False)


def generated_columns(site: Site, database: Database) -> None:
    database.sql("""CREATE TABLE computed (loud text GENERATED ALWAYS AS (upper(who)) STORED, who text PRIMARY KEY)
        PARTITION BY LIST (who); CREATE TABLE part PARTITION OF computed DEFAULT; ALTER TABLE part REPLICA IDENTITY FULL;
        INSERT INTO computed (who) VALUES ('tom'), ('ann')""")
    if int(database.sql("SHOW server_version_num")) >= 180_000:
        database.sql("ALTER TABLE computed ADD quiet text GENERATED ALWAYS AS (lower(who)) VIRTUAL")
        for command in "check", "run":
            assert 'generated column "quiet"' in site.failure("connect", command, *site.source_flags("computed", database.old.url))
        database.sql("DELETE FROM computed WHERE who = 'ann'; ALTER TABLE computed DROP quiet")
    sources = [site.follow("computed", database.old.url, "--no-comparison")]
    await_healthy(sources, True)
    database.sql("DELETE FROM computed WHERE who = 'tom'")
    await_healthy(sources, False)


def run(site: Site) -> None:
    database = Database(site)
    for test in generated_columns, pooler_and_policies, addresses:
        test(site, database)
