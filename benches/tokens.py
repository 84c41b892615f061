"""Compares the cost of a check authenticated by a signed token with one authenticated by an API key: the same load with
each in turn, and the medians of the node's processor time per check. The token is signed with RSA, and is as long as
one of Okta's.

HTTP/2 has to decode each byte of a header, and the generator sends all of them with each call. So a key that is as long as the token
shows what the length costs. The program exits with 1 if the token costs over 5 % more than an ordinary key.

Usage: benches/run tokens QUORATE [--rounds 15]. Standard library only. Needs openssl.
"""

import argparse
import base64
import json
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

from harness import KEY, Cluster, end_on_signals, scratch_folder

MOST = 1.05
ISSUER, AUDIENCE = "https://idp.example/oauth2/default", "api://quorate"
# The subject of the token.
CLIENT = "c" * 20
KEY_FILE = f"""[[issuer]]
name = "idp"
url = "{ISSUER}"
audience = "{AUDIENCE}"
keys = "public.pem"

[[issuer.grant]]
claims = {{ scp = "documents" }}
scopes = ["read"]
"""


def output(*command: str, given: bytes = b"") -> bytes:
    return subprocess.run(command, input=given, check=True, capture_output=True).stdout


def signed_token(folder: Path) -> str:
    """Also writes the public key."""
    def encoded(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")
    private = str(folder / "private.pem")
    output("openssl", "genrsa", "-out", private, "2048")
    output("openssl", "rsa", "-in", private, "-pubout", "-out", str(folder / "public.pem"))
    now = int(time.time())
    claims = {"jti": "t" * 46, "iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + 3600}
    claims |= {"cid": CLIENT, "scp": ["documents"], "sub": CLIENT}
    text = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "k" * 43}, claims))
    return f"{text}.{encoded(output('openssl', 'dgst', '-sha256', '-sign', private, given=text.encode()))}"


def cost(node: Cluster, key: str, *words: str) -> float:
    """Microseconds of the node for a check."""
    command = [node.binary, "bench", "--json", "--tuples", "10000", "--workload", "flat", "--seconds", "1", "--warm-up", "200ms"]
    command += ["--endpoint", f"127.0.0.1:{node.clients[0]}", "--key", key, "--pid", str(node.pids()[0]), *words]
    return float(json.loads(output(*command))["levels"][-1]["server_cpu_us_per_operation"])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quorate")
    parser.add_argument("--rounds", type=int, default=15)
    arguments = parser.parse_args()
    end_on_signals()
    binary = os.path.abspath(arguments.quorate)
    with scratch_folder(binary) as folder:
        token, keys = signed_token(folder), folder / "keys.toml"
        keys.write_text(KEY_FILE)
        key = output(binary, "key", "create", "documents", "--scope", "read", "--append-to", str(keys)).decode().strip()
        long_key = "k" + token[:0:-1].replace(".", "-")
        with Cluster(folder, binary, 1, ["--key-file", str(keys), "--key", long_key]) as node:
            node.form()
            cost(node, KEY)
            rounds = [[cost(node, one, "--no-load") for one in (key, long_key, token)] for _ in range(arguments.rounds)]
    print(f"a token of {len(token)} bytes: {statistics.median(costs[-1] for costs in rounds):.1f} µs")
    for at, title in enumerate(("an ordinary key", "a key as long as the token")):
        low, ratio, high = statistics.quantiles([costs[-1] / costs[at] for costs in rounds])
        print(f"{ratio:.3f} times {title}; half of the rounds between {low:.3f} and {high:.3f}")
    return 0 if statistics.median(costs[-1] / costs[0] for costs in rounds) <= MOST else 1


if __name__ == "__main__":
    sys.exit(main())
