"""Runs the examples share_documents.go and ShareDocuments.java against three nodes and PostgreSQL.

Usage: examples.py PATH-TO-QUORATE go=COMMAND java=COMMAND
"""

import shlex
import subprocess
import sys

from harness import KEY, Cluster, Postgres, end_on_signals, scratch_folder

SCHEMA = """definition user {}
definition folder { relation viewer: user }
definition document {
    relation parent: folder
    relation banned: user
    permission view = parent->viewer - banned
}"""
# The id, the folder and the title. The example shares the folder `team`.
DOCUMENTS = [
    ("1", "team", "plan"),
    ("2", "team", "budget"),
    ("3", "team", "bonuses"),
    ("4", "board", "agenda"),
    ("5", "home", "recipes"),
    ("6", "team", "todo"),
]
# Ann may view the folder `home`, and is banned from the bonuses. After the revocation, Bob's filter has no parameters.
# The example for Java searches for titles with an a or an e, and counts.
EXPECTED = {
    "ann": [("shared: ids 1,2,5,6; first page budget,plan", "3 of 4"), ("revoked: ids 5; first page recipes", "1 of 1")],
    "bob": [("shared: ids 1,2,3,6; first page bonuses,budget", "3 of 4"), ("revoked: ids ; first page ", "0 of 0")],
}


def main(binary: str, *words: str) -> None:
    end_on_signals()
    with scratch_folder(binary) as folder, Cluster(folder, binary) as cluster, Postgres("shared_buffers=32MB") as postgres:
        cluster.form()
        (folder / "schema.zed").write_text(SCHEMA)
        cluster.command(0, "schema", "write", str(folder / "schema.zed"))
        parents = [f"document:{document}#parent@folder:{parent}" for document, parent, _ in DOCUMENTS]
        cluster.command(0, "relationship", "touch", "folder:home#viewer@user:ann", "document:3#banned@user:ann", *parents)
        postgres.sql("CREATE TABLE documents (id text, folder_id text, title text)")
        postgres.sql(f"INSERT INTO documents VALUES {', '.join(map(str, DOCUMENTS))}")
        endpoints = ",".join(f"127.0.0.1:{port}" for port in cluster.clients)
        databases = {"go": postgres.url, "java": f"jdbc:postgresql://127.0.0.1:{postgres.port}/postgres?user=postgres"}
        for language, command in (word.split("=", 1) for word in words):
            for user, lines in EXPECTED.items():
                arguments = [*shlex.split(command), endpoints, KEY, databases[language], "team", user]
                ran = subprocess.run(arguments, check=False, capture_output=True, text=True)
                expected = [f"{line}; {counts} found" if language == "java" else line for line, counts in lines]
                assert ran.returncode == 0 and ran.stdout.splitlines() == expected, (language, ran.stdout, ran.stderr)
            print(f"examples: {language} ... ok", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
