"""Stores that connectors feed, whose connectors run behind the proxy and are not touched during the move."""

import json
from collections.abc import Callable
from typing import Any

from deployment import Deployment, Store, move
from harness import Postgres, call, free_ports, wait_for

SCHEMA = """definition user {}
definition team { relation member: user }
definition doc {
  relation reader: user | team#member
  relation banned: team#member
  permission viewer = reader - banned
}
"""
TOKEN = "t" * 40


def store_with_teams(deployment: Deployment, name: str, mapping: str) -> Store:
    store = Store(deployment, name, "spicedb", None)
    (deployment.folder / "teams.zed").write_text(SCHEMA)
    (deployment.folder / f"{name}.toml").write_text(f'source = "{name}"\n{mapping}')
    store.run(store.one, "schema write teams.zed")
    return store


def start_connector(store: Store, flags: str = "") -> None:
    words = store.words(None, f"connect run {store.name}.toml {flags}")
    store.deployment.spawn(store.name, words, cwd=store.deployment.folder)


def await_decisions(store: Store, **wanted: bool) -> None:
    def decisions() -> dict[str, bool | None]:
        return {user: store.check(store.deployment.http, 1, user) for user in wanted}

    wait_for(f"the decisions are {wanted}", lambda: decisions() == wanted, pause=0.2)


def require_same_source(store: Store) -> None:
    """The source at the new cluster owns its relation, and the old cluster does not miss the connector."""
    store.refuses(store.two, "relationship touch team:eng#member@user:eve", store.name)
    assert "SOURCE_" not in store.one.command(0, "cluster", "status")


def a_postgres_connector_continues(deployment: Deployment) -> None:
    mapping = '[tables.members]\nrelationships = ["team:{team}#member@user:{login}"]\n'
    store = store_with_teams(deployment, "crm", mapping)
    store.run(store.one, "relationship touch doc:1#reader@team:eng#member")
    with Postgres("wal_level=logical", "shared_buffers=16MB") as database:
        database.sql("CREATE TABLE members (id int PRIMARY KEY, team text, login text)")
        # Two rows give ann her membership. The others fill several ranges of rows.
        database.sql("INSERT INTO members VALUES (1, 'eng', 'ann'), (2, 'eng', 'ann'), (3, 'eng', 'bob'), (4, 'eng', 'cy')")
        database.sql("INSERT INTO members SELECT n, 'all', repeat('x', 200) || n FROM generate_series(100, 2500) n")
        start_connector(store, f"--source {database.url}")
        await_decisions(store, ann=True, bob=True, cy=True)
        wait_for("the source is settled", lambda: store.attempt(store.one, "connect sources limit crm --max-silence 1h").returncode == 0)

        def delete_bob() -> None:
            database.sql("DELETE FROM members WHERE login = 'bob'")
            await_decisions(store, bob=False)

        # The first run ends after it has installed the source, which then must not refuse the second run's relationships.
        assert move(store, kill_at="switching") != 0
        store.run(store.one, f"store unseal {store.name} --force")
        hooks: dict[str, Callable[[], object]] = {
            "comparing": delete_bob,
            "switching": lambda: database.sql("DELETE FROM members WHERE login = 'cy'"),
        }
        assert move(store, hooks=hooks) == 0
        await_decisions(store, ann=True, bob=False, cy=False)
        database.sql("DELETE FROM members WHERE id = 1; INSERT INTO members VALUES (5, 'eng', 'dee')")
        await_decisions(store, ann=True, dee=True)
        database.sql("DELETE FROM members WHERE id = 2")
        await_decisions(store, ann=False)
        store.run(store.two, f"connect verify crm.toml --source {database.url}")
        assert "3600000" in store.run(store.two, "connect sources list --json")
        require_same_source(store)
        assert deployment.log("crm").read_text().count("reading all rows") == 1
        deployment.stop("crm")


def a_scim_connector_keeps_its_ids(deployment: Deployment) -> None:
    [port] = free_ports(1)
    (deployment.folder / "scim.token").write_text(TOKEN)
    settings = f'[scim]\nlisten = "127.0.0.1:{port}"\ntoken_file = "scim.token"\nsuspend = "user:{{externalId}}"\n'
    store = store_with_teams(deployment, "idp", settings + '[tables.members]\nrelationships = ["team:{id}#member@user:{externalId}"]')

    def send(method: str, path: str, body: object = None) -> Any:
        def attempt() -> list[Any]:
            status, answer = call(port, method, f"/scim/v2/{path}", body, 60, TOKEN)
            assert status in (200, 201, 204, 503, None), (status, answer)
            return [] if status in (503, None) else [answer]

        return wait_for(f"{method} {path}", attempt, pause=0.2)[0]

    def resource(kind: str, name: str, **attributes: object) -> dict[str, object]:
        named = {"userName" if kind == "User" else "displayName": name, "externalId": name}
        return {"schemas": [f"urn:ietf:params:scim:schemas:core:2.0:{kind}"], **named, **attributes}

    def members(*names: str) -> list[dict[str, str]]:
        return [{"value": users[name]} for name in names]

    start_connector(store)
    users = {name: send("POST", "Users", resource("User", name, active=name != "dee"))["id"] for name in ["ann", "bob", "cy", "dee"]}
    eng = send("POST", "Groups", resource("Group", "eng", members=members(*users)))["id"]
    contractors = send("POST", "Groups", resource("Group", "contractors", members=members("cy")))["id"]
    store.run(store.one, f"relationship touch doc:1#reader@team:{eng}#member doc:1#banned@team:{contractors}#member")
    store.run(store.one, "connect sources confirm idp")
    wait_for("the source is complete", lambda: "incomplete" not in store.run(store.one, "connect sources list"), pause=0.2)
    assert move(store) == 0
    await_decisions(store, ann=True, bob=True, cy=False, dee=False)
    send("PUT", f"Groups/{eng}", resource("Group", "eng", members=members("ann", "cy", "dee")))
    send("PUT", f"Users/{users['dee']}", resource("User", "dee", active=True))
    await_decisions(store, ann=True, bob=False, cy=False, dee=True)
    assert json.dumps(send("GET", "Groups")).count(contractors) > 0
    assert "incomplete" not in store.run(store.two, "connect sources list")
    require_same_source(store)
    deployment.stop("idp")
