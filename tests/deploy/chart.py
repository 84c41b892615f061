"""Checks the Helm chart's rendered manifests, as used by tools that only render a chart: Argo CD, Kustomize, and `helm
template | kubectl apply`.
"""

import json
import os
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import kubernetes_validate
import yaml
from deploy_files import CHART, DEPLOY, Product
from tools import need, run, succeed

Values = dict[str, Any]
Objects = dict[tuple[str, str], Any]

CLIENT = {"keySecret": "key", "replicas": 1, "args": ["--timeout=5s"], "envFromSecret": "more"}
CONNECTOR = CLIENT | {"file": "a", "maxSilence": "15m"}
EVERYTHING: Values = {
    "image": {"tag": "1.1", "pullSecrets": [{"name": "registry"}]},
    "voters": {"replicas": 5, "region": "north", "storageClass": "fast", "memoryMiB": 2048},
    "learners": {"south": {"replicas": 1}, "west": None},
    "settings": {"history": {"retain_ms": 604800000}},
    "tls": {"issuer": {"kind": "Issuer", "name": "own"}, "names": ["quorate.example.com", "192.0.2.1"]},
    "keys": {"operatorSecret": "key", "fileSecret": "keys"},
    "backup": {"to": "s3://bucket/quorate", "encryptTo": ["age1"], "envFromSecret": "bucket", "serviceAccount": "backup",
               "replaceCluster": "1234567890123456"},
    "edges": {"docs": CLIENT | {"questions": ["doc#view"], "tlsSecret": "edge", "metricsKeySecret": "scrape"},
              "plain": CLIENT | {"plaintext": True}},
    "connectors": {"crm": CONNECTOR},
    "outputs": {"db": CLIENT | {"file": "a"}},
    "metrics": {"podMonitor": True, "rules": True, "labels": {"release": "prometheus"}},
}
RESTORE: Values = {"generation": 2, "restore": {"from": "s3://bucket/quorate", "at": 12, "identitySecret": "age"}}
RECOVER: Values = {"generation": 12, "recover": {"claim": "data-quorate-0", "abandonCluster": "8c814030c2050771"}}


def template(values: Values, release: str = "quorate", *flags: str) -> tuple[int, str, str]:
    need("helm")
    return run("helm", "template", release, str(CHART), "--namespace", "quorate", *flags, "--values", "-", stdin=json.dumps(values))


def render(values: Values, release: str = "quorate") -> Objects:
    code, text, said = template(values, release)
    assert code == 0, said
    objects = list(filter(None, yaml.safe_load_all(text)))
    named = {(each["kind"], each["metadata"]["name"]): each for each in objects}
    assert len(named) == len(objects), f"an object is rendered twice with {values}"
    return named


def pods(objects: Objects) -> Iterator[tuple[str, Any, list[Any]]]:
    """The name, the pod template and the containers of each workload."""
    for (_, name), each in objects.items():
        if pod := each.get("spec", {}).get("template"):
            yield name, pod, pod["spec"]["containers"] + pod["spec"].get("initContainers", [])


def check_chart_is_valid_with_every_option(_: Product) -> None:
    variants = [render(values) for values in ({}, EVERYTHING, EVERYTHING | RESTORE, EVERYTHING | RECOVER)]
    for objects in variants:
        for each in objects.values():
            if not each["apiVersion"].startswith(("cert-manager.io/", "monitoring.coreos.com/")):
                kubernetes_validate.validate(each, "1.37", strict=True)
    certificate = objects["Certificate", "quorate"]["spec"]
    assert "quorate.example.com" in certificate["dnsNames"] and certificate["ipAddresses"] == ["192.0.2.1"], certificate
    need("kubectl")
    for objects in variants:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "all.yaml").write_text(yaml.safe_dump_all(objects.values()))
            Path(folder, "kustomization.yaml").write_text("resources: [all.yaml]")
            succeed("kubectl", "kustomize", folder)


def check_unencrypted_data_is_on_the_chosen_volume(_: Product) -> None:
    chosen = {"ephemeral": {"volumeClaimTemplate": {"spec": {"storageClassName": "encrypted"}}}}
    for values, source in (({}, {"emptyDir": {}}), ({"scratchVolume": chosen}, chosen)):
        volumes = [volume for _name, pod, _containers in pods(render(EVERYTHING | RESTORE | values)) for volume in pod["spec"].get("volumes") or ()]
        found = [volume for volume in volumes if volume["name"] in ("copy", "scratch")]
        assert len(found) >= 3 and all(volume == {"name": volume["name"]} | source for volume in found), found


def check_chart_has_the_alerts(_: Product) -> None:
    alerts = DEPLOY / "prometheus/alerts.yml"
    rendered = render(EVERYTHING)["PrometheusRule", "quorate"]["spec"]
    assert rendered == yaml.safe_load(alerts.read_text()), f"a chart reads only its own files: cp {alerts} {CHART}"
    links = [path for path in DEPLOY.rglob("*") if path.is_symlink()]
    assert not links, f"not every checkout or archive keeps symbolic links: {links}"


def check_every_pod_takes_the_common_settings(_: Product) -> None:
    amounts = {"cpu": "2", "memory": "1Gi"}
    machines = {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": []}}
    same = {"nodeSelector": {"pool": "a"}, "tolerations": [{"operator": "Exists"}], "priorityClassName": "high",
            "securityContext": {"runAsNonRoot": True}}
    common = same | {"resources": {"requests": amounts, "limits": amounts}, "affinity": {"nodeAffinity": machines},
                     "annotations": {"mesh": "off", "configuration": "mine"}, "containerSecurityContext": {"privileged": False},
                     "labels": {"team": "a", "app.kubernetes.io/name": "mine"}}
    found = list(pods(render(EVERYTHING | RESTORE | {"pod": common, "jobs": {"annotations": {"mesh": "job"}}})))
    assert len(found) == 11, [name for name, *_ in found]
    for name, pod, containers in found:
        labels, annotations, spec = pod["metadata"]["labels"], pod["metadata"]["annotations"], pod["spec"]
        component = labels["app.kubernetes.io/component"]
        assert (labels["team"], labels["app.kubernetes.io/name"]) == ("a", "quorate"), name
        assert annotations["mesh"] == ("job" if component == "job" else "off"), name
        assert {key: spec[key] for key in same} == same and spec["affinity"]["nodeAffinity"] == machines, name
        assert ("podAntiAffinity" in spec["affinity"]) == (annotations["configuration"] != "mine") == (component == "node"), name
        for container in containers:
            assert container["resources"]["requests"] and container["resources"]["limits"] == amounts, name
            assert container["securityContext"] == {"privileged": False}, name
    laptop = render({"voters": {"affinity": {"podAntiAffinity": {}}}})["StatefulSet", "quorate"]
    assert laptop["spec"]["template"]["spec"]["affinity"] == {"podAntiAffinity": {}}


def extras(name: str) -> Values:
    return {"extraEnv": [{"name": name, "value": "1"}], "extraVolumes": [{"name": name, "secret": {"secretName": name}}],
            "extraVolumeMounts": [{"name": name, "mountPath": f"/{name}"}]}


def check_every_pod_takes_files_of_the_user(_: Product) -> None:
    values = EVERYTHING | RESTORE | {"pod": extras("x-all") | {"extraInitContainers": [{"name": "proxy", "image": "proxy"}]}}
    values |= {key: values.get(key, {}) | extras(f"x-{key}") for key in ("voters", "jobs", "backup")}
    values |= {key: {name: own | extras(f"x-{key}") for name, own in values[key].items()} for key in ("edges", "connectors")}
    values["outputs"] = {"db": values["outputs"]["db"] | extras("x-all") | {"serviceAccount": "database"}}
    expected = {"node": ["x-voters"], "job": ["x-jobs"], "backup": ["x-backup"], "edge": ["x-edges"], "connect": ["x-connectors"], "out": []}
    objects = render(values)
    for name, pod, containers in pods(objects):
        own = ["x-all", *["x-backup"] * ("-restore-" in name), *expected[pod["metadata"]["labels"]["app.kubernetes.io/component"]]]
        for entries in (pod["spec"]["volumes"], containers[0]["volumeMounts"], containers[0]["env"]):
            assert [entry["name"] for entry in entries if entry["name"].startswith("x-")] == own, (name, entries)
        assert containers[-1]["name"] == "proxy", name
        kubernetes_validate.validate({"apiVersion": "v1", "kind": "Pod"} | pod, "1.37", strict=True)
    assert objects["Deployment", "quorate-out-db"]["spec"]["template"]["spec"]["serviceAccountName"] == "database"


def check_services_and_objects_of_the_user(_: Product) -> None:
    service = {"type": "LoadBalancer", "annotations": {"internal": "true"}}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "{{ .Release.Name }}-own"}}
    objects = render(EVERYTHING | {"voters": {"service": service}, "extraObjects": [account], "fullnameOverride": "authz"}, "shop")
    voters, learners = objects["Service", "authz"], objects["Service", "authz-south"]
    assert (voters["spec"]["type"], voters["metadata"]["annotations"]) == ("LoadBalancer", {"internal": "true"}), voters
    assert "type" not in learners["spec"] and ("ServiceAccount", "shop-own") in objects
    keys = [each.get("authorization") for each in objects["PodMonitor", "authz"]["spec"]["podMetricsEndpoints"]]
    assert keys == [None, {"credentials": {"name": "scrape", "key": "key"}}, None], keys


def check_an_edge_asks_for_a_key_unless_it_may_be_anonymous(_: Product) -> None:
    def values(**more: object) -> Values:
        return {"edges": {"docs": {"keySecret": "key", "plaintext": True} | more}, "metrics": {"podMonitor": True}}

    def container(objects: Objects) -> Any:
        return objects["StatefulSet", "quorate-edge-docs"]["spec"]["template"]["spec"]["containers"][0]

    for keyless in (values(), values(allowAnonymous=False, args=["--timeout=5s"])):
        assert "would answer anybody" in template(keyless)[2], keyless
    secret = {"name": "clients", "key": "key"}
    keyed = render(values(clientKeySecret="clients"))
    assert {"name": "QUORATE_EDGE_CLIENT_KEYS", "valueFrom": {"secretKeyRef": secret}} in container(keyed)["env"]
    assert keyed["PodMonitor", "quorate"]["spec"]["podMetricsEndpoints"][1]["authorization"] == {"credentials": secret}
    others = (render(values(args=["--key-file=/etc/keys.toml"])), render(values(allowAnonymous=True)))
    assert ["--allow-anonymous" in container(objects)["args"] for objects in (keyed, *others)] == [False, False, True]


def check_chart_is_an_optional_dependency(_: Product) -> None:
    need("helm")
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(CHART, Path(folder, "charts/quorate"))
        dependency = {"name": "quorate", "version": "*", "condition": "quorate.enabled"}
        Path(folder, "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": [dependency]}))
        for enabled in (True, False):
            text = succeed("helm", "template", "shop", folder, f"--set-json=quorate.enabled={json.dumps(enabled)}", "--set=global.team=a")
            assert ("kind: StatefulSet" in text) == enabled
    assert "condition" in template({"enabled": False})[2]


def check_numbers_are_rendered_as_written_or_refused(_: Product) -> None:
    need("helm")
    for tag in ("1.10", "12.5", "1.0", "9", "0", "12345678901234567"):
        code, _text, said = run("helm", "template", str(CHART), "--values", "-", stdin=f"image: {{ tag: {tag} }}")
        assert code != 0 and "in quotes" in said, tag
        assert f'"quorate:{tag}"' in template({"image": {"tag": tag}})[1], tag
    for number in (10, 42, 5359702, 20261231235959):
        assert f'"quorate:{number}"' in template({"image": {"tag": number}})[1], number
    assert '"quorate:5359702"' in template({}, "quorate", "--set=image.tag=5359702")[1]
    assert '- "1000000"' in template({"connectors": {"crm": CONNECTOR | {"args": ["--rows", 1_000_000]}}})[1]


def check_chart_needs_a_maximum_silence(product: Product) -> None:
    unchosen: Values = CLIENT | {"file": 'name = "a"\npermissions = ["doc#view"]'}
    for kind in ("connectors", "outputs"):
        assert "a needs maxSilence" in template({kind: {"a": unchosen}})[2], kind
        # False is what YAML makes of an unquoted `off`.
        for value, expected in (("15m", "15m"), ("off", "off"), (False, "off")):
            text = template({kind: {"a": unchosen | {"maxSilence": value}}})[1]
            assert f'{{ name: QUORATE_MAX_SILENCE, value: "{expected}" }}' in text, value
        render({kind: {"a": unchosen | {"args": ["--max-silence=1h"]}}})
        render({kind: {"a": unchosen}, "pod": {"extraEnv": [{"name": "QUORATE_MAX_SILENCE", "value": "1h"}]}})
        assert "schema" in template({kind: {"a": unchosen | {"maxSilence": 15}}})[2], kind


def check_chart_listens_on_ipv6(product: Product) -> None:
    objects = render(EVERYTHING | {"ipv6": True})
    text = json.dumps([pod for _, pod, _ in pods(objects)])
    assert "0.0.0.0" not in text and "--listen=[::]:50201" in text and "--metrics=[::]:9464" in text
    configuration = objects["StatefulSet", "quorate"]["spec"]["template"]["metadata"]["annotations"]["configuration"]
    config = product.config(configuration, {"QUORATE_CLIENT_ADVERTISE": "a:50051", "QUORATE_PEER_ADVERTISE": "a:50151"})
    assert all(config[role]["listen"].startswith("[::]:") for role in ("client", "gateway", "peer", "metrics")), config


def check_the_grace_period_includes_the_shutdown_delay(_: Product) -> None:
    objects = render({"learners": {"south": {"shutdownDelaySeconds": 40}, "west": {"shutdownDelaySeconds": 0}}})
    for name, expected in (("quorate", ("5000", 35)), ("quorate-south", ("40000", 70)), ("quorate-west", (None, 30))):
        pod = objects["StatefulSet", name]["spec"]["template"]["spec"]
        variables = {each["name"]: each.get("value") for each in pod["containers"][0]["env"]}
        assert (variables.get("QUORATE_CLIENT_SHUTDOWN_DELAY_MS"), pod["terminationGracePeriodSeconds"]) == expected, name


def check_what_the_chart_installs_it_can_restore(_: Product) -> None:
    longest = {"StatefulSet": 52, "Service": 63, "Job": 63}
    for release, values in (("r" * 44, {}), ("r" * 38, {"learners": {"south": {}, "north": {}}})):
        for generation in ({}, RESTORE, RECOVER):
            for kind, name in render(values | generation, release):
                assert len(name) <= longest.get(kind, 253), f"{kind} {name}"
    for release, values in (("r" * 45, {}), ("1st", {}), ("r" * 39, {"learners": {"south": {}}}),
                            ("r" * 35, {"edges": {"docs": CLIENT | {"plaintext": True}}})):
        assert "at most 52" in template(values, release)[2], release
    assert "another Service" in template({"learners": {"peers": {}}})[2]


def check_no_rendered_claim_is_a_hook(_: Product) -> None:
    for values in (RESTORE, RECOVER):
        objects = render(values)
        (claim,) = (each["metadata"] for (kind, _), each in objects.items() if kind == "PersistentVolumeClaim")
        (job,) = (each["metadata"] for each in objects.values() if f'"claimName": "{claim["name"]}"' in json.dumps(each))
        wave = "argocd.argoproj.io/sync-wave"
        assert not any(key.endswith("/hook") for key in claim["annotations"] | job["annotations"]), (claim, job)
        assert int(claim["annotations"][wave]) == int(job["annotations"][wave]) < 0, (claim, job)
        assert "Prune=false" in claim["annotations"]["argocd.argoproj.io/sync-options"]


def check_failed_restore_does_not_abandon_the_old_cluster(_: Product) -> None:
    first = template(RESTORE, "quorate", "--show-only", "templates/generation.yaml")[1]
    assert [each["kind"] for each in yaml.safe_load_all(first) if each] == ["PersistentVolumeClaim", "Job"], first
    assert render({"generation": 2})["ConfigMap", "quorate-abandoned"]["data"] == {"by": "2"}


def check_backup_replaces_a_cluster_only_on_request(_: Product) -> None:
    def flags(backup: Values) -> list[str]:
        pod = render({"backup": {"to": "s3://bucket/quorate"} | backup})["Deployment", "quorate-backup"]["spec"]["template"]["spec"]
        return [word for word in pod["containers"][0]["args"] if word.startswith("--replace-cluster")]

    assert flags({}) == []
    assert flags({"replaceCluster": "0123456789012345"}) == ["--replace-cluster=0123456789012345"]
    # As a number, an id would lose digits.
    assert "replaceCluster" in template({"backup": {"replaceCluster": 1234567890123456}})[2]


def check_hook_lets_only_removed_voters_go(_: Product) -> None:
    (job,) = (each["spec"] for (_, name), each in render({}).items() if "check-voters" in name)
    assert job["activeDeadlineSeconds"] > 0
    command = job["template"]["spec"]["containers"][0]["command"]
    # The number of members, or 0 if the status fails; whether the pod quorate-3 has an address; the hook's exit code.
    for count, has_address, expected in ((4, True, 1), (4, False, 1), (3, True, 0), (0, True, 1), (0, False, 0)):
        members = [{"peer_address": f"quorate-{number}.quorate-peers.quorate.svc:50151"} for number in range(count)]
        status = json.dumps({"members": members}, separators=(",", ":"))
        with tempfile.TemporaryDirectory() as folder:
            for name, script in (("quorate", f"echo '{status}'" if count else "exit 2"), ("getent", f"exit {0 if has_address else 2}")):
                Path(folder, name).write_text(f"#!/bin/sh\n{script}\n")
                Path(folder, name).chmod(0o755)
            code, said, error = run(*command, env={"PATH": f"{folder}:{os.environ['PATH']}"})
        assert code == expected, (count, has_address, said, error)


def check_values_have_types(_: Product) -> None:
    def leaves(values: Values) -> Iterator[Values]:
        for key, value in values.items():
            if isinstance(value, dict) and value:
                yield from ({key: below} for below in leaves(value))
            else:
                yield {key: "false" if isinstance(value, bool) else True}

    edge = {"edges": {"docs": CLIENT | {"plaintext": "false"}}}
    for wrong in (*leaves(yaml.safe_load((CHART / "values.yaml").read_text())), edge, {"learners": {"south": {"replicas": "a"}}}):
        assert "schema" in template(wrong)[2], f"{wrong} is accepted"
    # What version 1.0.0 has taken.
    render({"voters": {"replicas": "3", "storage": 20_000_000_000},
            "edges": {"docs": CLIENT | {"plaintext": True, "image": "edge:1", "tolerations": None}}})
    empty: object
    for empty in (None, [], {}):
        render(dict.fromkeys(("learners", "edges", "connectors", "outputs", "settings", "backup"), empty))
    for empty in (None, "", False, [], {}):
        unset = dict.fromkeys(("replicas", "image", "envFromSecret", "resources", "nodeSelector", "tolerations"), empty) | {"enabled": True}
        render({"voters": {"tolerations": empty, "nodeSelector": empty, "region": empty}, "tls": {"issuer": empty, "secret": "own"},
                "learners": {"south": unset, "west": empty},
                "edges": {"docs": CLIENT | unset | {"tlsSecret": "edge", "plaintext": empty, "clientKeySecret": "clients"}},
                "connectors": {"crm": CONNECTOR | unset}, "outputs": {"db": CLIENT | unset | {"file": "a"}}})
