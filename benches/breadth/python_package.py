"""Makes the calls of one row of `packages.py` with the Python package, and prints the number of results.

Usage: python_package.py ENDPOINTS KEY OPERATION COUNT
"""

import sys
from collections.abc import Callable, Iterable

from quorate_client import Client, matching, touch

_, endpoints, key, operation, count = sys.argv
client, numbers = Client(endpoints, key=key, timeout=100), range(int(count))
OPERATIONS: dict[str, Callable[[], Iterable[object]]] = {
    "check": lambda: filter(None, (client.check(f"doc:d{number}", "view", "user:ann") for number in numbers)),
    "bulk": lambda: filter(None, client.check_many([(f"doc:d{number}", "view", "user:ann") for number in numbers])),
    "write": lambda: (client.write([touch(f"doc:py{n}x{i}", "viewer", "user:bo") for i in range(100)]) for n in numbers),
    "resources": lambda: client.lookup_resources("doc", "view", "user:ann"),
    "subjects": lambda: client.lookup_subjects("doc:all", "view", "user"),
    "read": lambda: client.relationships(matching(resource_type="doc", relation="parent")),
}
print(sum(1 for _ in OPERATIONS[operation]()))
