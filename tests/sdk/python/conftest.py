"""The schema of the Python package's own tests, which use the package's fixtures."""

from typing import Any

import pytest
from quorate_client import Client

SCHEMA = """
use attributes
definition user { attribute staff: bool }
definition org { relation member: user }
definition note {
    relation org: org
    relation owner: user
    relation viewer: user
    relation banned: user
    attribute count: uint
    attribute weight: double
    attribute ends: timestamp
    attribute lasts: duration
    attribute address: ipaddress
    permission view = (owner + viewer + org->member) - banned
    permission moderate = subject.staff
}"""


@pytest.fixture
def quorate_options() -> dict[str, Any]:
    """No test demands a speed."""
    return {"timeout": 300}


@pytest.fixture
def client(quorate: Client) -> Client:
    quorate.write_schema(SCHEMA)
    return quorate
