"""Replaces CoreDNS in the Kubernetes test: keeps the names of pods and Services in a file that dnsmasq serves.

Usage: names.py FILE PID-OF-DNSMASQ
"""

import http.client
import json
import os
import signal
import ssl
import sys
import time
from collections.abc import Iterator
from pathlib import Path


def lines(api: http.client.HTTPSConnection) -> Iterator[str]:
    api.request("GET", "/apis/discovery.k8s.io/v1/endpointslices", headers={"Authorization": "Bearer test"})
    for group in json.load(api.getresponse())["items"]:
        service = f"{group['metadata']['labels']['kubernetes.io/service-name']}.{group['metadata']['namespace']}.svc"
        for endpoint in group["endpoints"] or []:
            if endpoint["conditions"].get("ready"):
                names = [service, *([f"{endpoint['hostname']}.{service}"] if "hostname" in endpoint else [])]
                yield from (f"{endpoint['addresses'][0]} {name}.cluster.local {name}\n" for name in names)


def main() -> None:
    hosts = Path(sys.argv[1])
    api = http.client.HTTPSConnection("10.25.0.254", context=ssl.create_default_context(cafile=hosts.with_name("apiserver.crt")))
    while True:
        time.sleep(0.5)
        try:
            text = "".join(sorted(lines(api)))
        except (OSError, http.client.HTTPException, KeyError) as error:
            print(error, file=sys.stderr)
            api.close()
            continue
        if text != hosts.read_text():
            hosts.with_suffix(".new").write_text(text)
            hosts.with_suffix(".new").rename(hosts)
            os.kill(int(sys.argv[2]), signal.SIGHUP)


main()
