"""Steps of the model-based test for a migration's target store. While read-only, the store must accept only the
migration's writes. After `store promote`, the store must accept ordinary writes and refuse the migration.
"""

from model import Model
from queries import compare_state
from schema import STRANGER, schema_text
from servers import Cluster, Violation

GRANT = f"document:d1#viewer@user:{STRANGER}"


def refuse_writes(target: Cluster, model: Model) -> None:
    """Tries each kind of write, with the migration's own key."""
    commands = [
        ["relationship", "touch", GRANT],
        ["relationship", "import", target.write("import.txt", GRANT)],
        ["relationship", "delete", "--yes", "--resource-type=document"],
        ["relationship", "delete-object", "document:d1", "--yes"],
        ["schema", "write", target.write("schema.zed", f"{schema_text(model.variant)}\ndefinition stranger {{}}")],
    ]
    for command in commands:
        if "the store is read-only" not in (ran := target.try_run(*command)).stderr:
            raise Violation("a read-only store takes a write", f"{ran}")
    compare_state(target, model)


def promote(target: Cluster, model: Model) -> None:
    """A migration that begins again would replace the promoted store's relationships."""
    target.run("store", "promote", "default")
    target.run("relationship", "touch", GRANT)
    if "the store was promoted" not in (ran := target.try_run("migrate", "from-spicedb", "--replace", "--state=late.json")).stderr:
        raise Violation("a promoted store takes its migration", f"{ran}")
    target.run("relationship", "delete", GRANT)
    compare_state(target, model)
