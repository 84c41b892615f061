"""Checks that the files in deploy/ agree with the binary and with each other: keys, variables, commands, ports, paths
and names.
"""

import itertools
import json
import os
import re
import tempfile
import tomllib
from pathlib import Path

import kubernetes_validate
import yaml

from tools import need, run, succeed

DEPLOY = Path("deploy")
COMPOSE = [DEPLOY / "compose/three-nodes.yaml", DEPLOY / "compose/two-regions.yaml"]
ONE_NODE = DEPLOY / "compose/one-node.yaml"
KUBERNETES = DEPLOY / "kubernetes"
GUIDES = [Path("docs/operate/deploying.md"), Path("docs/runbook.md"), Path("deploy/kubernetes/README.md")]
GUIDES += [Path("docs/operate/kubernetes.md"), Path("docs/operate/compromised-account.md")]
CHART = DEPLOY / "helm"
ROLES = ("client", "gateway", "peer", "metrics")


class Product:
    """The binary, asked for what it knows."""

    def __init__(self, binary):
        self.binary = binary
        self.helps = {}

    def help(self, *words):
        """The help of a command; None where there is no such command."""
        if words not in self.helps:
            code, out, _ = run(self.binary, *words, "--help")
            self.helps[words] = out if code == 0 else None
        return self.helps[words]

    def config(self, toml, variables):
        """What a node would run with, given the text of a file and variables; refused ones are an assertion."""
        with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
            file.write(toml)
            file.flush()
            clean = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
            env = clean | variables | {"QUORATE_CONFIG": file.name}
            return tomllib.loads(succeed(self.binary, "serve", "--print-config", env=env))


def documents(path):
    return [document for document in yaml.safe_load_all(path.read_text()) if document]


def manifests():
    """Every Kubernetes object, by kind and name."""
    paths = [path for path in sorted(KUBERNETES.glob("*.yaml")) if path.name != "kustomization.yaml"]
    found = {(d["kind"], d["metadata"]["name"]): d for path in paths for d in documents(path)}
    assert len(found) >= 7, f"only {sorted(found)} in {KUBERNETES}"
    return found


def services(path):
    """The services of a Compose file, each with what it extends."""
    found = {}
    for name, service in documents(path)[0]["services"].items():
        template = service["extends"]
        whole = dict(documents(path.parent / template["file"])[0]["services"][template["service"]])
        for key, value in service.items():
            below = whole.get(key)
            whole[key] = below | value if isinstance(below, dict) else below + value if isinstance(below, list) else value
        found[name] = whole
    return found


def nodes(path):
    return {name: service for name, service in services(path).items() if "QUORATE_CONFIG" in service["environment"]}


def pod():
    return manifests()["StatefulSet", "quorate"]["spec"]["template"]["spec"]


def pod_variables(name):
    """The environment of one pod, with references to other variables resolved."""
    known = {"POD_NAME": name, "POD_NAMESPACE": "quorate"}
    for variable in pod()["containers"][0]["env"]:
        if "value" in variable:
            known[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], variable["value"])
    return known


def configurations(product):
    """Every node that is shipped: where it is from, what it would run with, and which folders it is given."""
    text = (DEPLOY / "systemd/quorate.toml").read_text()
    yield "systemd", product.config(text, {}), ["/etc/quorate", "/var/lib/quorate"]
    for path in COMPOSE:
        text = (path.parent / "quorate.toml").read_text()
        for name, service in nodes(path).items():
            mounts = [mount.split(":")[1] for mount in service["volumes"]]
            assert service["environment"]["QUORATE_CONFIG"] in mounts, f"{path}: {name} has no configuration"
            yield f"{path}: {name}", product.config(text, service["environment"]), mounts
    text = (KUBERNETES / "quorate.toml").read_text()
    for number in range(3):
        variables = pod_variables(f"quorate-{number}")
        mounts = [mount["mountPath"] for mount in pod()["containers"][0]["volumeMounts"]]
        assert variables["QUORATE_CONFIG"] in mounts, "the pod has no configuration"
        yield f"kubernetes: quorate-{number}", product.config(text, variables), mounts


def port(address):
    return int(address.rsplit(":", 1)[1])


def check_yaml_parses(_):
    paths = sorted(path for path in DEPLOY.rglob("*.yaml") if "templates" not in path.parts)
    assert len(paths) >= 8, f"only {paths}"
    for path in paths:
        assert documents(path), f"{path} is empty"


def check_configurations_are_accepted_and_have_tls(product):
    count = 0
    for where, config, _ in configurations(product):
        count += 1
        for role in ("client", "peer"):
            section = config[role]
            assert section["tls_certificate"] and section["tls_key"] and not section["plaintext"], f"{where}: {role} has no TLS"
            host = section["advertise"].rsplit(":", 1)[0]
            assert not host.startswith(("0.", "127.", "localhost")), f"{where}: {role}.advertise is {host}"
        assert config["client"]["key_file"], f"{where} has no file of keys"
        assert not config["client"]["tls_ca"], f"{where}: probes have no certificate to show"
    assert count == 1 + 3 + 5 + 3, f"{count} nodes"


def check_no_two_nodes_share_an_address(_):
    for path in COMPOSE:
        published = [entry for service in nodes(path).values() for entry in service["ports"]]
        assert len({entry.rsplit(":", 1)[0] for entry in published}) == len(published), f"{path}: a port is published twice"
        for variable in ("QUORATE_CLIENT_ADVERTISE", "QUORATE_PEER_ADVERTISE"):
            own = [service["environment"][variable] for service in nodes(path).values()]
            assert len(set(own)) == len(own), f"{path}: {own}"


def check_ports_agree(product):
    expected = None
    for where, config, _ in configurations(product):
        ports = {role: port(config[role]["listen"]) for role in ROLES}
        expected = expected or ports
        assert ports == expected, f"{where} listens on {ports}, others on {expected}"
        for role in ("client", "peer"):
            assert port(config[role]["advertise"]) == ports[role], f"{where}: {role}.advertise is {config[role]['advertise']}"
    dockerfile = (DEPLOY / "docker/Dockerfile").read_text()
    exposed = {int(word) for word in re.search(r"^EXPOSE (.+)$", dockerfile, re.M)[1].split()}
    assert exposed == set(expected.values()), f"the image exposes {exposed}"
    for path in COMPOSE:
        for name, service in nodes(path).items():
            inside = {port(entry) for entry in service["ports"]}
            assert inside == {expected["client"], expected["gateway"]}, f"{path}: {name} publishes {inside}"
    containers = {entry["name"]: entry["containerPort"] for entry in pod()["containers"][0]["ports"]}
    assert containers == dict(zip(("grpc", "https", "peer", "metrics"), expected.values(), strict=True)), containers
    for (kind, name), manifest in manifests().items():
        for entry in manifest["spec"].get("ports", []) if kind == "Service" else []:
            assert entry["port"] == containers[entry["targetPort"]], f"service {name}: {entry}"
    form = (DEPLOY / "form-cluster").read_text()
    for variable, role in (("CLIENT_PORT", "client"), ("PEER_PORT", "peer")):
        assert f"${{{variable}:-{expected[role]}}}" in form, f"form-cluster: {variable} is not {expected[role]}"


def check_paths_agree(product):
    for where, config, mounts in configurations(product):
        paths = [config["data_dir"], config["client"]["key_file"]]
        paths += [config[role][key] for role in ("client", "peer") for key in ("tls_certificate", "tls_key")]
        paths.append(config["peer"]["tls_ca"])
        for path in paths:
            assert any(Path(path).is_relative_to(mount) for mount in mounts), f"{where}: {path} is in none of {mounts}"
        made = {Path(path).name for path in paths[2:]}
        assert made == {"node.pem", "node.key", "nodes-ca.pem"}, f"{where} wants {made}, make-certificates makes others"
    unit = (DEPLOY / "systemd/quorate.service").read_text()
    assert "\nStateDirectory=quorate\n" in unit and "serve --config /etc/quorate.toml\n" in unit
    dockerfile = (DEPLOY / "docker/Dockerfile").read_text()
    assert "\nVOLUME /var/lib/quorate\n" in dockerfile
    texts = [(DEPLOY / folder / "quorate.toml").read_text() for folder in ("compose", "kubernetes")]
    assert tomllib.loads(texts[0]) == tomllib.loads(texts[1]), "Compose and Kubernetes have different configurations"


def check_variables_exist(product):
    known = set(re.findall(r"QUORATE_[A-Z_]+", "".join(map(product.help, ("serve", "cluster", "restore")))))
    known |= set(re.findall(r"QUORATE_[A-Z_]+", product.help("connect", "run") + product.help("connect", "out", "run")))
    known |= set(re.findall(r"QUORATE_[A-Z_]+", product.help("cluster", "replace-pods")))
    known |= set(re.findall(r"QUORATE_[A-Z_]+", product.help("edge", "run")))
    assert "QUORATE_CONFIG" in known and "QUORATE_CA" in known, known
    # What building asks for.
    known |= set(re.findall(r"QUORATE_[A-Z_]+", Path("build/commit.rs").read_text()))
    for path in [p for p in DEPLOY.rglob("*") if p.is_file() and "secrets" not in p.parts] + GUIDES:
        for name in re.findall(r"QUORATE_[A-Z_]+", path.read_text()):
            assert name in known, f"{path}: there is no variable {name}"


def commands(text):
    """The calls of `quorate` in the examples of a page, as words; also those by `docker compose run operator`."""
    for block in re.findall(r"^```\w*\n(.*?)^```", text, re.M | re.S):
        for line in block.replace("\\\n", " ").splitlines():
            for found in re.finditer(r"(?:^|(?<!-\w)(?<!helm install)(?<!helm template)(?<!statefulset)[ (])(?:quorate|operator) ([a-z][^|>#;)&]*)", line):
                yield found[1].split()


def check_commands_exist(product):
    for path in GUIDES:
        count = 0
        for words in commands(path.read_text()):
            count += 1
            depth = 1 if words[0] in ("serve", "dev", "health", "validate", "bench", "recover", "restore") else 2
            depth += words[:3] == ["connect", "sources", "limit"]
            shown = product.help(*words[:depth])
            assert shown, f"{path}: there is no `quorate {' '.join(words[:depth])}`"
            for word in words:
                flag = word.split("=")[0]
                known = not flag.startswith("--") or re.search(rf"{flag}\b(?!-)", shown)
                assert known, f"{path}: `quorate {' '.join(words[:depth])}` has no {flag}"
        assert count >= {GUIDES[2]: 1, GUIDES[3]: 0}.get(path, 3), f"{path}: found {count} commands"
    assert list(commands("```\nkubectl -n quorate get x\ninstall -g quorate a b\na=$(quorate key create b --scope read) | c\n```\n")) == [
        ["key", "create", "b", "--scope", "read"]
    ]


def check_alerts_lead_to_runbooks(_):
    runbook = GUIDES[1].read_text()
    places = {re.sub(r"[^a-z -]", "", title.lower()).replace(" ", "-") for title in re.findall(r"^## (.+)$", runbook, re.M)}
    rules = [rule for group in documents(DEPLOY / "prometheus/alerts.yml")[0]["groups"] for rule in group["rules"]]
    for rule in rules:
        # The status names the runbook of each problem.
        if rule["annotations"]["runbook_url"] == "{{ $labels.runbook }}":
            continue
        page, place = rule["annotations"]["runbook_url"].split("#")
        assert page == str(GUIDES[1]) and place in places, f"{rule['alert']}: there is no {place} in {page}"
    named = set(re.findall(r"\bQuorate[A-Z]\w+", runbook))
    assert named == {rule["alert"] for rule in rules}, f"{GUIDES[1]} names {sorted(named)}"


def check_alerts_fire_when_they_should(_):
    need("promtool")
    succeed("promtool", "test", "rules", "tests/deploy/alerts.yml")


def check_guides_name_what_is_there(_):
    guide, listing = "".join(GUIDES[at].read_text() for at in (0, 2, 3)), (DEPLOY / "README.md").read_text()
    for path in DEPLOY.rglob("*"):
        if path.is_file() and path.suffix != ".md" and not {"secrets", "templates"} & set(path.parts):
            assert path.name in listing, f"deploy/README.md says nothing of {path}"
    for named in re.findall(r"\bdeploy/[\w./-]+\w", guide + GUIDES[1].read_text()):
        known = "secrets" in named or Path(named).exists()
        assert known, f"there is no {named}"
    for path in COMPOSE:
        for name in nodes(path):
            assert f"{name}=localhost,127.0.0.1" in guide, f"{GUIDES[0]} makes no certificate for {name}"
    for number in range(3):
        assert f"quorate-{number}.quorate-peers.quorate.svc" in guide, "the certificate of Kubernetes lacks a name"
    wanted = set(re.findall(r"secretName: (\S+?)[ ,}\n]|secretKeyRef: { name: (\S+?),", "".join(
        path.read_text() for path in KUBERNETES.glob("*.yaml"))))
    wanted = {name for pair in wanted for name in pair if name}
    assert wanted == {"quorate-tls", "quorate-keys", "quorate-operator"}, wanted
    for name in wanted:
        assert f"create secret generic {name} " in guide, f"{GUIDES[0]} does not make the secret {name}"


def probe_of_image():
    """The arguments of `quorate` in the image's health check."""
    text = (DEPLOY / "docker/Dockerfile").read_text()
    words = json.loads(re.search(r"^HEALTHCHECK (?:--\S+ )*CMD (\[.*\])$", text, re.M)[1])
    assert words[0] == "/usr/local/bin/quorate", words
    return words[1:]


def check_image(_):
    text = (DEPLOY / "docker/Dockerfile").read_text()
    releases = re.findall(r"^FROM (\S+)", text, re.M)
    cargo = tomllib.loads(Path("Cargo.toml").read_text())["workspace"]["package"]
    assert releases == [f"rust:{cargo['rust-version']}-slim-trixie", "debian:trixie-slim"], releases
    last = text[text.rindex("\nFROM "):]
    assert "ca-certificates" in last, "without authorities, the client of a bucket does not even start"
    user = re.search(r"^USER (\d+):(\d+)$", last, re.M)
    assert user and int(user[1]) > 0, "the image runs as root"
    assert not re.search(r"^WORKDIR ", last, re.M), "relative paths of released set-ups begin at /"
    assert re.search(rf"install -d -o {user[1]} .* /quorate-data\s", last), "`quorate dev` cannot write"
    security = pod()["securityContext"]
    ids = {security[key] for key in ("runAsUser", "runAsGroup", "fsGroup")}
    assert ids == {int(user[1])} == {int(user[2])}, f"the pod runs as {ids}, the image as {user[0]}"
    for source in re.findall(r"^COPY (?!--from)(\S+) ", text, re.M):
        assert Path(source).exists(), f"the image wants {source}"
    tag = f'newTag: "{cargo["version"]}"'
    assert tag in (KUBERNETES / "kustomization.yaml").read_text(), f"kustomization.yaml lacks {tag}"
    for name in ("form-cluster", "replace-pods"):
        job = manifests()["Job", name]["spec"]["template"]["spec"]["containers"][0]
        assert job["image"] == f"quorate:{cargo['version']}", job["image"]
    chart = documents(CHART / "Chart.yaml")[0]
    assert chart["version"] == chart["appVersion"] == cargo["version"], chart


def check_kubernetes_schemas(_):
    for (kind, name), manifest in manifests().items():
        try:
            kubernetes_validate.validate(manifest, "1.37", strict=True)
        except kubernetes_validate.ValidationError as error:
            raise AssertionError(f"{kind} {name}: {error.message}") from error


def check_kubernetes_holds_together(_):
    found = manifests()
    labels = found["StatefulSet", "quorate"]["spec"]["template"]["metadata"]["labels"].items()
    for (kind, name), manifest in found.items():
        spec = manifest.get("spec", {})
        selector = spec.get("podSelector") or spec.get("selector") or {}
        selector = selector.get("matchLabels", selector)
        if kind in ("Service", "StatefulSet", "PodDisruptionBudget", "NetworkPolicy"):
            assert selector and selector.items() <= labels, f"{kind} {name} selects {selector}"
    container = pod()["containers"][0]
    ports = {entry["name"] for entry in container["ports"]}
    routes = Path("src/api/gateway/router.rs").read_text()
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        get = container[probe]["httpGet"]
        assert get["port"] in ports and get["scheme"] == "HTTPS", f"{probe}: {get}"
        assert f'"{get["path"]}"' in routes, f"{probe}: the gateway has no {get['path']}"
    assert container["readinessProbe"]["httpGet"]["path"] != container["livenessProbe"]["httpGet"]["path"]
    stateful = found["StatefulSet", "quorate"]["spec"]
    peers = found["Service", stateful["serviceName"]]["spec"]
    assert peers["clusterIP"] == "None" and peers["publishNotReadyAddresses"], "waiting nodes would not find each other"
    job = found["Job", "form-cluster"]["spec"]["template"]["spec"]["containers"][0]
    advertised = [pod_variables(f"quorate-{n}")["QUORATE_CLIENT_ADVERTISE"] for n in range(stateful["replicas"])]
    assert [f"{host}:50051" for host in job["args"]] == advertised, f"{job['args']} are not {advertised}"
    listed = documents(KUBERNETES / "kustomization.yaml")[0]["resources"]
    there = {path.name for path in KUBERNETES.glob("*.yaml")} - {"kustomization.yaml", "form-cluster.yaml", "replace-pods.yaml"}
    assert set(listed) == there, f"kustomization.yaml lists {listed}, and there are {there}"


def check_compose_holds_together(_):
    for path in COMPOSE:
        whole, everything = documents(path)[0], services(path)
        for name, service in nodes(path).items():
            data = [m.split(":")[0] for m in service["volumes"] if m.endswith(":/var/lib/quorate")]
            assert data == [name] and name in whole["volumes"], f"{path}: {name} keeps its data in {data}"
            assert f"./secrets/{name}:/etc/quorate/tls:ro" in service["volumes"], f"{path}: {name} has another's certificate"
        words = everything["form"]["command"]
        places = words[words.index("--home") + 1:][:1] if "--home" in words else []
        formed = [word for word in words if not word.startswith("--") and word not in places]
        regions = [service["environment"].get("QUORATE_NODE_REGION") for service in nodes(path).values()]
        assert set(places) <= set(regions), f"{path}: nobody is in {places}"
        assert formed == list(nodes(path)), f"{path}: formed of {formed}"
        asked = everything["operator"]["environment"]["QUORATE_ENDPOINT"].split(",")
        assert asked == [f"https://{name}:50051" for name in formed], f"{path}: {asked}"
        for name, service in everything.items():
            networks = service.get("networks", [])
            assert set(networks) <= set(whole.get("networks", {})), f"{path}: {name} is in {networks}"


def check_scripts_are_shell(_):
    for name in ("form-cluster", "make-certificates"):
        path = DEPLOY / name
        assert os.access(path, os.X_OK), f"{path} cannot be executed"
        succeed("sh", "-n", str(path))


def check_scripts_say_what_to_do(_):
    code, out, _ = run(str(DEPLOY / "form-cluster"), "--help")
    assert code == 0 and "Usage: form-cluster" in out, out
    with tempfile.TemporaryDirectory() as folder:
        # On a node: its key is elsewhere, as it should be.
        (Path(folder) / "nodes-ca.pem").touch()
        code, _, err = run(str(DEPLOY / "make-certificates"), folder, "node-1")
        assert code == 1 and "run this where the authority's key is kept" in err, err


def check_generated_certificates_verify_strictly(_: Product) -> None:
    with tempfile.TemporaryDirectory() as folder:
        succeed(str(DEPLOY / "make-certificates"), folder, "node-1=localhost,127.0.0.1")
        for purpose in ("sslserver", "sslclient"):
            succeed("openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", f"{folder}/nodes-ca.pem", f"{folder}/node-1/node.pem")


def check_scripts_by_shellcheck(_):
    need("shellcheck")
    shipped = ("form-cluster", "make-certificates", "dist/postinst", "dist/postrm", "dist/prerm")
    succeed("shellcheck", *(str(DEPLOY / name) for name in shipped))


def check_workflows_by_actionlint(_: Product) -> None:
    need("actionlint")
    succeed("actionlint", *map(str, Path(".github/workflows").glob("*.yml")))


def check_unit_by_systemd(product):
    need("systemd-analyze")
    with tempfile.TemporaryDirectory() as folder:
        unit = Path(folder) / "quorate.service"
        text = (DEPLOY / "systemd/quorate.service").read_text()
        assert "ExecStart=/usr/local/bin/quorate " in text
        unit.write_text(text.replace("ExecStart=/usr/local/bin/quorate ", f"ExecStart={product.binary} "))
        code, out, err = run("systemd-analyze", "verify", "--man=no", str(unit))
        # Keys that are unknown are merely told.
        complaints = [line for line in (out + err).splitlines() if "quorate.service" in line]
        assert code == 0 and not complaints, "\n".join(complaints) or err
        code, out, _ = run("systemd-analyze", "security", "--offline=true", "--threshold=20", str(unit))
        assert code == 0, out.strip().splitlines()[-1]


def check_kustomization_by_kubectl(_):
    need("kubectl")
    built = list(yaml.safe_load_all(succeed("kubectl", "kustomize", str(KUBERNETES))))
    images = [d["spec"]["template"]["spec"]["containers"][0]["image"] for d in built if d["kind"] == "StatefulSet"]
    job = manifests()["Job", "form-cluster"]["spec"]["template"]["spec"]["containers"][0]
    assert images == [job["image"]], f"nodes run {images}, and {job['image']} forms the cluster"
    assert all(d["metadata"].get("namespace", "quorate") == "quorate" for d in built)


def check_chart_is_valid_and_like_the_kustomization(product):
    need("helm")
    values = {"backup": {"to": "s3://bucket/quorate"}, "learners": {"south": {}},
              "edges": {"docs": {"keySecret": "key", "clientKeySecret": "clients", "questions": ["doc#view"], "plaintext": True}},
              "connectors": {"crm": {"keySecret": "key", "file": "a", "maxSilence": "15m"}},
              "outputs": {"db": {"keySecret": "key", "file": "a"}}}
    settings = [f"--set-json={name}={json.dumps(value)}" for name, value in values.items()]
    text = succeed("helm", "template", "quorate", str(CHART), "--namespace", "quorate", *settings)
    rendered = {(d["kind"], d["metadata"]["name"]): d for d in yaml.safe_load_all(text) if d}
    for (kind, _), manifest in rendered.items():
        kubernetes_validate.validate(manifest, "1.37", strict=True)
        for container in manifest["spec"]["template"]["spec"]["containers"] if kind in ("Deployment", "Job") else []:
            words = container.get("args", ["health"])
            command = list(itertools.takewhile(lambda word: word[0] not in "-/" and word != "quorate", words))
            shown = product.help(*command)
            # The chart uses the earlier names of three flags, which older images know too. The help hides these aliases.
            unlisted = [word for word in words if word.startswith("--") and word.split("=")[0] not in (shown or "")]
            assert shown and product.help(*command, *unlisted), words
    for setting, why in (("restore.from=s3://b/q", "new generation"), ("backups.to=s3://b/q", "backups"),
                         ("membership.formOnInstall=false", "tls.secret")):
        code, _, said = run("helm", "template", "quorate", str(CHART), "--set", setting)
        assert code != 0 and why in said, f"{setting}: {said}"

    def essence(found):
        spec = found["StatefulSet", "quorate"]["spec"]
        node = spec["template"]["spec"]
        same = ("ports", "startupProbe", "livenessProbe", "readinessProbe", "securityContext")
        rules = found["NetworkPolicy", "quorate"]["spec"]["ingress"]
        return ([spec["replicas"], spec["podManagementPolicy"], spec["updateStrategy"]["type"], node["securityContext"]],
                [node["containers"][0][name] for name in same], found["Service", "quorate"]["spec"]["ports"],
                [entry["port"] for rule in rules if "from" not in rule for entry in rule["ports"]])

    assert essence(rendered) == essence(manifests()), f"{essence(rendered)} is not {essence(manifests())}"
    configuration = rendered["StatefulSet", "quorate"]["spec"]["template"]["metadata"]["annotations"]["configuration"]
    assert len(product.config(configuration, pod_variables("quorate-0") | {"QUORATE_KEYS": "key"})["cluster"]["peers"]) == 3


def check_compose_by_docker(_):
    need("docker-compose")
    for path in [*COMPOSE, ONE_NODE]:
        succeed("docker-compose", "--file", str(path), "config", "--quiet")
