"""Runs the manual's page on retrieval with pgvector, and compares its searches of random documents with checks.

Usage: retrieval.py, with QUORATE_ENDPOINT naming a test server, and a PostgreSQL with pgvector first on the PATH.
"""

import io
import os
import random
import re
import sys
from contextlib import redirect_stdout
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import patch

from harness import Postgres, end_on_signals

PAGE = (Path(__file__).parents[2] / "docs/develop/retrieval.md").read_text()
FOLDERS, DOCUMENTS, CHUNKS_PER_DOCUMENT = 20, 400, 10
USERS = [f"u{number}" for number in range(5)]
AGENT = "assistant"
JSON_MODEL = """
class JsonChunk(Base):
    __tablename__ = "langchain_pg_embedding"
    __quorate__ = Resource("document", id="document_id")
    id: Mapped[int] = mapped_column(primary_key=True)
    document_id: Mapped[str | None]
    embedding = mapped_column(Vector(3))
"""

Vector = list[float]


def blocks(language: str) -> str:
    return "\n".join(re.findall(rf"^```{language}\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL))


def run_page() -> Any:
    """Runs the page as a module. Each `print` must print what its comment says."""
    page = sys.modules["page"] = ModuleType("page")
    with redirect_stdout(io.StringIO()) as printed:
        exec(blocks("python") + JSON_MODEL, vars(page))  # noqa: S102 (the repository's own page)
    promised = re.findall(r"^print\(.*  # (.*)$", PAGE, re.MULTILINE)
    assert promised and printed.getvalue().splitlines() == promised, printed.getvalue()
    return page


def add_documents(page: Any, rng: random.Random) -> list[Vector]:
    """Adds folders whose chunks lie around one topic each, and returns the topics. Each user views 30% of the folders."""
    topics = [[rng.gauss(0, 1) for _ in range(3)] for _ in range(FOLDERS)]
    page.quorate.write([page.touch(("document", at), "parent", ("folder", at % FOLDERS)) for at in range(DOCUMENTS)])
    for subject, folders in [*((("user", user), 6) for user in USERS), (("agent", AGENT), 16)]:
        updates = [page.touch(("folder", at), "viewer", subject) for at in rng.sample(range(FOLDERS), folders)]
        for relation, count in ("viewer", 2), ("banned", 60):
            updates += [page.touch(("document", at), relation, subject) for at in rng.sample(range(DOCUMENTS), count)]
        page.quorate.write(updates)
    with page.Session(page.engine) as session, session.begin():
        for at in list(range(DOCUMENTS)) * CHUNKS_PER_DOCUMENT:
            # The topics overlap a little: an HNSW graph need not connect isolated clusters.
            embedding = [rng.gauss(value, 0.25) for value in topics[at % FOLDERS]]
            session.add(page.Chunk(document_id=str(at), folder_id=str(at % FOLDERS), content="", embedding=embedding))
    return topics


def allowed_ids(page: Any, subject: tuple[str, str]) -> set[str]:
    answers = page.quorate.check_many([(("document", at), "view", subject) for at in range(DOCUMENTS)])
    return {str(at) for at, is_allowed in enumerate(answers) if is_allowed}


def ids_of(chunks: list[Any]) -> set[str]:
    return {chunk.document_id for chunk in chunks}


def searches_find_ten_allowed_chunks(page: Any, topics: list[Vector]) -> None:
    of_agent = allowed_ids(page, ("agent", AGENT))
    for user in USERS:
        of_user = allowed_ids(page, ("user", user))
        for agent, allowed in (None, of_user), (AGENT, of_user & of_agent):
            for topic in topics:
                found = page.search(topic, user, agent)
                assert len(found) == 10 and ids_of(found) <= allowed, (user, agent, len(found), ids_of(found) - allowed)
    assert page.search(topics[0], "stranger") == []


def many_searches_are_empty_without_iterative_scans(page: Any, topics: list[Vector]) -> None:
    """This also shows that the searches use the HNSW index."""
    with patch.object(page, "text", return_value=page.text("SET LOCAL hnsw.iterative_scan = off")):
        is_empty = [not page.search(topic, user) for user in USERS for topic in topics]
    print(f"pgvector: without iterative scans, {sum(is_empty)} of {len(is_empty)} searches find nothing")
    assert sum(is_empty) > len(is_empty) / 5


def exact_searches_find_ten_allowed_chunks(page: Any, topics: list[Vector]) -> None:
    with patch.object(page, "text", return_value=page.text("SET LOCAL enable_indexscan = off; SET LOCAL enable_sort = on")):
        searches_find_ten_allowed_chunks(page, topics[:3])


def a_ban_holds_in_the_next_search(page: Any, topic: Vector) -> None:
    nearest = page.search(topic, USERS[0])[0].document_id
    page.quorate.grant(("document", nearest), "banned", ("user", USERS[0]))
    assert nearest not in ids_of(page.search(topic, USERS[0]))


def the_recipes_for_other_stores_agree_with_checks(page: Any) -> None:
    chunks = [page.Chunk(document_id=str(at)) for at in range(DOCUMENTS)] * 2
    for user in USERS:
        assert set(page.readable_ids(user)) == ids_of(page.keep_readable(chunks, user)) == allowed_ids(page, ("user", user))
    assert page.keep_readable([], USERS[0]) == []


def a_generated_column_filters_json(page: Any, postgres: Postgres, topics: list[Vector]) -> None:
    """Half of the chunks lack their document's id."""
    metadata = "CASE WHEN id <= 2000 THEN jsonb_build_object('document_id', document_id) ELSE '{}' END"
    postgres.sql(f"CREATE TABLE langchain_pg_embedding AS SELECT id, embedding, {metadata} AS cmetadata FROM chunks")
    postgres.sql(blocks("sql"))
    with patch.object(page, "Chunk", page.JsonChunk):
        searches_find_ten_allowed_chunks(page, topics[:3])


def main() -> None:
    end_on_signals()
    # The planner could sort a table this small, instead of using the HNSW index.
    with Postgres("enable_sort=off", "jit=off") as postgres:
        os.environ["DATABASE_URL"] = postgres.url.replace("postgresql:", "postgresql+psycopg:")
        page = run_page()
        topics = add_documents(page, random.Random(1))
        searches_find_ten_allowed_chunks(page, topics)
        many_searches_are_empty_without_iterative_scans(page, topics)
        exact_searches_find_ten_allowed_chunks(page, topics)
        a_ban_holds_in_the_next_search(page, topics[0])
        the_recipes_for_other_stores_agree_with_checks(page)
        a_generated_column_filters_json(page, postgres, topics)
        page.engine.dispose()
    print("pgvector: passed")


if __name__ == "__main__":
    main()
