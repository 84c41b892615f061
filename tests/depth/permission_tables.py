"""The case of permission tables, whose output evaluates the deepest checks on a thread of its own."""

from collections.abc import Callable

from harness import Postgres, wait_for
from inputs import ALTERNATING, ARROWS, CHECK_LEVELS, SCHEMA, SUBTRACTING
from servers import NODE, TIMEOUT_SECONDS, Servers

# The default store has objects beyond the limit, which would close the tables.
STORE = "--store=tables"
NESTED = [ALTERNATING, SUBTRACTING]
RELATIONSHIPS = [
    *(relationship for chain in NESTED for relationship in chain.relationships(chain.deepest())),
    *ARROWS.relationships(ARROWS.deepest() - 2),
    "document:within#holder@user:ann",
    f"document:within#folder@{ARROWS.at(ARROWS.deepest() - 2)}",
]


def permission_tables(servers: Servers) -> None:
    servers.ask(NODE, "store", "create", "tables").expect(0)
    servers.ask(NODE, "schema", "write", servers.file("tables.zed", SCHEMA), STORE).expect(0)
    servers.ask(NODE, "relationship", "import", servers.file("tables.txt", "\n".join(RELATIONSHIPS)), STORE).expect(0)
    expected = {"document": ["within"]} | {chain.name: [str(it) for it in range(chain.deepest() + 1)] for chain in NESTED}
    settings = servers.file("deep.toml", f"name = 'deep'\npermissions = {[f'{name}#view' for name in expected]}")
    with Postgres("fsync=off") as postgres:
        command = [servers.binary, "connect", "out", "run", settings, f"--to={postgres.url}", STORE, *servers.connection_flags()]
        servers.spawn("output", command)

        def is_listed(name: str) -> bool:
            assert servers.processes["output"].poll() is None, "the output has ended"
            found = postgres.try_sql(f"SELECT object_id FROM quorate_deep.{name}_view('user:ann')").stdout.split()
            return sorted(found) == sorted(expected[name])

        def is_closed() -> bool:
            assert servers.processes["output"].poll() is None, "the output has ended"
            return f"more than {CHECK_LEVELS} levels" in postgres.try_sql("SELECT quorate_deep.document_view('user:ann')").stderr

        wait_for("the tables have the deepest objects", lambda: all(map(is_listed, expected)), TIMEOUT_SECONDS)
        beyond = ALTERNATING.at(ALTERNATING.deepest() + 1)
        links = [f"{beyond}#member@user:ann", f"{beyond}#parent@{ALTERNATING.at(ALTERNATING.deepest())}"]
        servers.ask(NODE, "relationship", "touch", *links, STORE).expect(0)
        wait_for("a deeper object closes the tables", is_closed, TIMEOUT_SECONDS)
        servers.processes["output"].kill()


CASES: dict[str, Callable[[Servers], None]] = {"permission tables": permission_tables}
