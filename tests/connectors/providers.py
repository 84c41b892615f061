"""PostgreSQL as providers run it: their addresses and certificates, a pooler, policies, slots, and publications."""

import shutil
import subprocess

import poolers
from harness.processes import wait_for
from postgres_faults import OUTPUTS, Database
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
    url = poolers.pgbouncer(database)
    for operation, count in ("touch", "1"), ("delete", "0"):
        database.share(operation)
        for name, (_, rows) in OUTPUTS.items():
            assert not site.failure("connect", "out", "run", *database.output_flags(name, f"{url}/shared"), "--once")
            assert database.sql(f"SELECT count(*) FROM {rows}") == count
    assert database.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0"

    database.sql("ALTER TABLE shares ENABLE ROW LEVEL SECURITY; CREATE POLICY everything ON shares TO reader USING (true)")
    database.sql("CREATE TABLE notes (); ALTER TABLE notes ENABLE ROW LEVEL SECURITY; GRANT SELECT ON notes TO public")
    outputs = [database.output(name, f"{url}/session") for name in ("shares", "pages")]
    database.share("touch")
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


def failover_slot(site: Site, database: Database) -> None:
    if int(database.sql("SHOW server_version_num")) < 170_000:
        return
    database.sql("SELECT pg_create_logical_replication_slot('quorate_stream', 'pgoutput', failover => true)")
    assert not site.failure("connect", "run", *site.source_flags("stream", database.url), "--once")
    assert database.sql("SELECT failover FROM pg_replication_slots WHERE slot_name = 'quorate_stream'") == "t"


def excepted_tables(site: Site, database: Database) -> None:
    """Before version 19, a view in front of the catalog has the rows of an EXCEPT list."""
    database.sql("CREATE TABLE keyless (); DROP PUBLICATION quorate_catalog")
    is_native = int(database.sql("SHOW server_version_num")) >= 190_000
    url = f"{database.old.url}&options=-csearch_path%3Dfront,pg_catalog,public"
    for excepted, error in ("catalog", "take catalog out of its EXCEPT list"), ("keyless", ""):
        clause = f"EXCEPT (TABLE {excepted})" if is_native else ""
        database.sql(f"CREATE PUBLICATION quorate_catalog FOR ALL TABLES {clause} WITH (publish_via_partition_root = true)")
        if not is_native:
            database.sql(f"""CREATE SCHEMA front; CREATE VIEW front.pg_publication_rel AS
                SELECT p.oid, p.xmin, p.oid AS prpubid, '{excepted}'::regclass::oid AS prrelid, true AS prexcept,
                NULL::text AS prqual, NULL::int2[] AS prattrs FROM pg_publication p WHERE pubname = 'quorate_catalog'""")
        failure = site.failure("connect", "run", *site.source_flags("catalog", url), "--once")
        assert error in failure if error else not failure, failure
        database.sql("DROP PUBLICATION quorate_catalog; DROP SCHEMA IF EXISTS front CASCADE")


def run(site: Site) -> None:
    database = Database(site)
    for test in failover_slot, excepted_tables, generated_columns, pooler_and_policies, addresses:
        test(site, database)
