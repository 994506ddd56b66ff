"""A PostgreSQL server in a temporary directory. It has nothing to do with one that you run."""

import os
import pwd
import secrets
import shutil
import subprocess
import tempfile
from pathlib import Path

from helpers import cleanup, free_port, start, wait_for, wait_for_exit


def start_postgres():
    """Starts the server, and sets the PG* variables that lead psql and Debezium to it."""
    for name in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[name]
    os.environ.update(PGHOST="127.0.0.1", PGPORT=str(free_port()), PGDATABASE="postgres")
    os.environ.update(PGUSER="postgres", PGPASSWORD=secrets.token_hex())

    folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="ringlog-example-")))
    (folder / "password").write_text(os.environ["PGPASSWORD"])
    options = {"cwd": folder}
    if os.geteuid() == 0:  # PostgreSQL refuses to run as root.
        nobody = pwd.getpwnam("nobody")
        options.update(user=nobody.pw_uid, group=nobody.pw_gid, extra_groups=[])
        for path in (folder, folder / "password"):
            shutil.chown(path, nobody.pw_uid)

    start("initdb", "initdb", "--username=postgres", "--pwfile=password", "--auth=scram-sha-256",
          "--encoding=UTF8", "--no-locale", "--no-sync", "data", **options)
    wait_for_exit("initdb")
    # Debezium reads the write-ahead log, which has the changed rows only with wal_level=logical.
    start("postgres", "postgres", "-D", "data", "--wal_level=logical",
          "--listen_addresses=127.0.0.1", "--unix_socket_directories=", **options)
    wait_for("PostgreSQL", lambda: subprocess.run(["pg_isready", "--quiet"]).returncode == 0)


def sql(statements):
    psql = ["psql", "--no-psqlrc", "--quiet", "--tuples-only", "--no-align"]
    return subprocess.check_output([*psql, "--command", statements], text=True)
