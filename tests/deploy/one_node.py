"""Runs the Compose services for development without a container engine: their own command and variables, and the image's health
check. Only the addresses and the data directory are changed.
"""

import re
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml
from deploy_files import ONE_NODE, Product, port, probe_of_image
from harness import Processes, call, free_ports, wait_for
from tools import run, succeed

# The ports at which the clients of each page expect gRPC and HTTP.
PAGES = {Path("docs/start/from-spicedb.md"): (50051, 8443), Path("docs/start/from-openfga.md"): (8081, 8080)}
SCHEMA = "definition user {}\ndefinition document {\n relation viewer: user\n}\n"


def compose_files() -> Iterator[tuple[Path, dict[str, Any], tuple[int, int]]]:
    yield ONE_NODE, yaml.safe_load(ONE_NODE.read_text()), (50051, 8443)
    for page, ports in PAGES.items():
        yield page, yaml.safe_load(page.read_text().split("```yaml\n")[1].split("```")[0]), ports


def check_one_node_forms_by_itself_and_keeps_its_data(product: Product) -> None:
    for path, file, (grpc, http) in compose_files():
        [service], [volume] = file["services"].values(), file["volumes"]
        config = product.config("", service["environment"])
        assert (config["client"]["listen"], config["gateway"]["listen"]) == (f"0.0.0.0:{grpc}", f"0.0.0.0:{http}"), path
        assert service["ports"] == [f"127.0.0.1:{number}:{number}" for number in (grpc, http)], path
        assert service["volumes"] == [f"{volume}:{config['data_dir']}"], path
        with tempfile.TemporaryDirectory() as folder, Processes(Path(folder), "compose") as processes:
            run_service(product.binary, service, config, processes)


def run_service(binary: str, service: dict[str, Any], config: dict[str, Any], processes: Processes) -> None:
    client, gateway, peer = ports = free_ports(3)
    moved = {port(config[role]["listen"]): new for role, new in zip(("client", "gateway", "peer"), ports, strict=True)}
    variables = {"QUORATE_PEER_LISTEN": config["peer"]["listen"]} | service["environment"]
    env = processes.environment | {"QUORATE_DATA_DIR": str(processes.folder / "volume")}
    for name, value in variables.items():
        env[name] = re.sub(r":(\d+)$", lambda found: f":{moved[int(found[1])]}", value.replace("0.0.0.0", "127.0.0.1"))
    key = service["environment"]["QUORATE_KEYS"]

    def quorate(*words: str) -> str:
        return succeed(binary, *words, "--key", key, "--endpoint", f"127.0.0.1:{client}", env=processes.environment)

    def is_healthy() -> bool:
        return run(binary, *probe_of_image(), env=env)[0] == 0

    def start() -> None:
        processes.spawn("node", [binary, *service["command"]], env=env)
        assert f"peer=127.0.0.1:{peer}" in processes.await_output("node", "ready client=")
        wait_for("the container is healthy", is_healthy, pause=0.2)

    start()
    schema = processes.folder / "schema.zed"
    schema.write_text(SCHEMA)
    quorate("schema", "write", str(schema))
    quorate("relationship", "touch", "document:plan#viewer@user:tom")
    assert call(gateway, "POST", "/stores", {"name": "demo"}, timeout=30, key=key)[0] == 201
    assert "no answer" not in (status := quorate("cluster", "status")), status
    assert processes.stop("node") == 0 and not is_healthy()
    start()
    assert quorate("permission", "check", "document:plan", "viewer", "user:tom", "--consistency", "full").startswith("allowed")


def check_health_checks_of_other_containers(product: Product) -> None:
    """The image's check beside a test server and an edge, with the variables that deploying.md gives such a container."""
    binary, (node, peer, edge, test_server) = product.binary, (f"127.0.0.1:{number}" for number in free_ports(4))
    with tempfile.TemporaryDirectory() as folder, Processes(Path(folder), "container") as processes:
        env = processes.environment | {"QUORATE_ENDPOINT": node, "QUORATE_KEY": "key"}
        addresses = ["--client-listen", node, "--peer-listen", peer]
        processes.spawn("node", [binary, "serve", "--data-dir", f"{folder}/data", "--key", "key", *addresses])
        processes.await_output("node", "ready client=")
        Path(folder, "schema.zed").write_text(SCHEMA)
        succeed(binary, "cluster", "init", env=env)
        succeed(binary, "schema", "write", f"{folder}/schema.zed", env=env)
        succeed("deploy/make-certificates", f"{folder}/tls", "edge=127.0.0.1")
        certificate, key = (f"{folder}/tls/edge/node.{kind}" for kind in ("pem", "key"))
        Path(folder, "edge.toml").write_text(f'listen = "{edge}"\ntls_certificate = "{certificate}"\ntls_key = "{key}"\n')
        probe, edge_run = [binary, *probe_of_image()], ["edge", "run", "--permission", "document"]
        for variable, value, command in (
            ("QUORATE_CLIENT_LISTEN", test_server, ["serve-testing"]),
            ("QUORATE_EDGE_LISTEN", edge, edge_run),
            ("QUORATE_EDGE_CONFIG", f"{folder}/edge.toml", edge_run),
        ):
            assert variable in Path("docs/operate/deploying.md").read_text()
            own = env | {variable: value}
            processes.spawn("other", [binary, *command], env=own)
            wait_for(f"{command[0]} is healthy by {variable}", lambda own=own: run(*probe, env=own)[0] == 0, pause=0.2)
            # A node that has stopped must not pass for healthy because an edge runs beside it.
            assert command != edge_run or run(*probe, env=own | {"QUORATE_CLIENT_LISTEN": test_server})[0] != 0
            processes.stop("other")
            assert run(*probe, env=own)[0] != 0, f"{command[0]} is gone, but the check passes"
