"""Fixtures for pytest, which finds them by itself: each test gets an empty store of `quorate serve-testing`."""

import os
import shutil
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ._async import AsyncClient
from ._sync import Client

_START_SECONDS = 60


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addini("quorate_load", "files with the schema and the relationships that each test's store begins with", "paths")


@pytest.fixture(scope="session")
def quorate_endpoint(pytestconfig: pytest.Config) -> Iterator[str]:
    """The address of one `quorate serve-testing` for all tests. Override this fixture to use a server that runs elsewhere."""
    program = shutil.which(os.environ.get("QUORATE") or "quorate")
    if not program:
        pytest.fail("the program quorate is not in PATH: add it, or set QUORATE to its path", pytrace=False)
    command = [program, "serve-testing", "--client-listen", "127.0.0.1:0"]
    if files := pytestconfig.getini("quorate_load"):
        command += ["--load-configs", ",".join(map(str, files))]
    environment = {name: text for name, text in os.environ.items() if not name.startswith("QUORATE_")}
    with tempfile.TemporaryDirectory() as folder, (Path(folder) / "log").open("w") as log:
        server = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        try:
            yield _address(server, Path(log.name))
        finally:
            server.kill()
            server.wait()


def _address(server: subprocess.Popen[bytes], log: Path) -> str:
    deadline = time.monotonic() + _START_SECONDS
    while server.poll() is None and time.monotonic() < deadline:
        line, is_whole, _ = log.read_text().partition("ready client=")[2].partition("\n")
        if is_whole:
            return line.split()[0]
        time.sleep(0.02)
    pytest.fail(f"quorate serve-testing has not started:\n{log.read_text()}", pytrace=False)


@pytest.fixture
def quorate_options() -> dict[str, Any]:
    """Further arguments for the clients. Override this fixture if your application has some, such as `escape_ids`."""
    return {}


@pytest.fixture
def quorate(quorate_endpoint: str, quorate_options: dict[str, Any], monkeypatch: pytest.MonkeyPatch) -> Iterator[Client]:
    """A client of this test's own store. During the test, `from_env()` and the command line reach that store too."""
    for name in ("STORE", "CA", "CERTIFICATE", "CERTIFICATE_KEY"):
        monkeypatch.delenv(f"QUORATE_{name}", raising=False)
    monkeypatch.setenv("QUORATE_ENDPOINT", quorate_endpoint)
    monkeypatch.setenv("QUORATE_KEY", uuid.uuid4().hex)
    with Client.from_env(**quorate_options) as client:
        yield client


@pytest.fixture
def async_quorate(quorate: Client, quorate_options: dict[str, Any]) -> AsyncClient:
    """An AsyncClient of the same store as `quorate`."""
    return AsyncClient.from_env(**quorate_options)
