"""A failover with two copies, of which the one that is not promoted has got further."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness import KEY
from history import Relationship, schema_text
from region import Region
from world import at_least

GRANTS = frozenset(Relationship("d0", "viewer", user) for user in ["alice", "bruno", "carla"])


def copy_from(primary: Region, flags: str) -> str:
    return f"migrate from-spicedb --schema-changes apply --from {primary.linked()} --from-key {KEY} {flags}"


def viewers(region: Region, zookie: str) -> str | None:
    """Their initials."""
    allowed = region.allowed(0, at_least(zookie))
    return None if allowed is None else "".join(sorted(user[0] for _, user in allowed))


def run(folder: Path, binary: str) -> None:
    with (
        Region(folder, binary, 1, "north", "") as north,
        Region(folder, binary, 1, "south", "") as south,
        Region(folder, binary, 1, "west", "") as west,
    ):
        with ThreadPoolExecutor() as pool:
            list(pool.map(Region.form, [north, south, west]))
        north.insist("/v1/schema/write", {"schema": schema_text("small")})
        granted = north.write(GRANTS, frozenset())
        for copy in south, west:
            copy.run("store read-only default --max-silence off")
            copy.run(copy_from(north, f"--state {copy.name}.json"))
        assert viewers(west, granted) == "abc"
        assert "FOREIGN_ZOOKIE" in west.attempt(f"permission check doc:d0 view user:alice --json --zookie {south.newest()}").stderr

        revoked = north.write(frozenset(), frozenset({Relationship("d0", "viewer", "bruno")}))
        west.run(copy_from(north, "--state west.json"))
        assert viewers(west, revoked) == "ac"
        south.run("store promote default")
        stopped = west.attempt(copy_from(south, "--replace --state stopped.json"))
        assert stopped.returncode == 1 and "may lose revocations" in stopped.stderr, stopped
        west.run(copy_from(south, "--replace --discard-uncopied --state refilled.json"))
        assert (viewers(west, granted), viewers(west, revoked)) == ("abc", None)

        # A store that is still writable could keep no record of what it loses.
        stopped = north.attempt(copy_from(south, "--replace --state stopped.json"))
        assert stopped.returncode == 1 and "store read-only" in stopped.stderr, stopped
        # If all that was not copied is repeated, nothing is discarded, and the zookie holds again.
        north.run("store read-only default --max-silence off")
        north.run(copy_from(south, "--replace --repeat-revocations --state north.json"))
        assert (viewers(north, revoked), viewers(south, granted), viewers(south, revoked)) == ("ac", "ac", None)

        west.run("store promote default")
        assert (viewers(west, granted), viewers(west, revoked)) == ("abc", None)

        # A relationship that the successor has moved is absent there too, and yet its deletion is lacking.
        south.write(frozenset(), frozenset({Relationship("d0", "viewer", "carla")}))
        north.run("store promote default")
        north.insist("/v1/schema/write", {"schema": schema_text("wide")})
        north.run("relationship move doc viewer --to guest")
        south.run("store read-only default --max-silence off")
        stopped = south.attempt(copy_from(north, "--replace --repeat-revocations --state moved.json"))
        assert stopped.returncode == 1 and "may have moved to doc:d0#guest@user:carla" in stopped.stdout + stopped.stderr, stopped
