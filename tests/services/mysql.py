"""Starts MySQL, and runs the tests of tests/filters with that server in the place of MariaDB.

Usage: mysql.py PATH-TO-QUORATE PREFIX-OF-MYSQL
"""

import getpass
import subprocess
import sys
from pathlib import Path

from harness import Processes, end_on_signals, free_ports, scratch_folder


def main(binary: str, prefix: str) -> None:
    end_on_signals()
    with scratch_folder(binary) as folder, Processes(folder, "mysql") as server:
        [port] = free_ports(1)
        mysqld = [f"{prefix}/bin/mysqld", "--no-defaults", f"--user={getpass.getuser()}", f"--datadir={folder / 'data'}"]
        server.spawn("initialize", [*mysqld, "--initialize-insecure"])
        if server.processes["initialize"].wait():
            sys.exit("MySQL cannot create its data directory")
        # The socket's path is relative to the data directory, since an absolute one could be too long.
        listeners = ["--bind-address=127.0.0.1", f"--port={port}", "--socket=mysql.sock", "--mysqlx=OFF"]
        server.spawn("server", [*mysqld, *listeners, "--skip-log-bin", "--innodb-flush-log-at-trx-commit=0"])
        server.await_output("server", "ready for connections", 180)
        filters = Path(__file__).parent.parent / "filters/run"
        # Otherwise that script would skip its tests if a tool is missing.
        environment = server.environment | {"TEST_MAY_SKIP": "none"}
        if subprocess.run([filters, binary, "--thorough", f"--mysql-port={port}"], env=environment, check=False).returncode:
            sys.exit("mysql: the filter tests have failed")
    print("mysql: passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
