"""Runs Apicurio Registry, with Ringlog as its only storage."""

import os
import subprocess
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from helpers import BOOTSTRAP, PREFIX, SCRATCH, free_port, start_java, wait_for

PORT = free_port()
# Apicurio serves the API of Confluent's registry below this path.
URL = f"http://127.0.0.1:{PORT}/apis/ccompat/v7"
SETTINGS = {
    "quarkus.http.host": "127.0.0.1",
    "quarkus.http.port": PORT,
    "quarkus.management.host": "127.0.0.1",
    "quarkus.management.port": free_port(),
    "apicurio.storage.kind": "kafkasql",
    "apicurio.kafkasql.bootstrap.servers": BOOTSTRAP,
    "apicurio.kafkasql.topic": PREFIX + "registry-journal",
    "apicurio.kafkasql.snapshots.topic": PREFIX + "registry-snapshots",
    "apicurio.events.kafka.topic": PREFIX + "registry-events",
    "apicurio.kafkasql.consumer.group-prefix": PREFIX,
}


def answers():
    try:
        with build_opener(ProxyHandler({})).open(f"{URL}/subjects", timeout=60):
            return True
    except OSError:
        return False


def start_registry():
    home = SCRATCH / "apicurio"
    if not home.exists():
        home.mkdir()
        archive = next(Path(os.environ["CLASSPATH"]).parent.glob("*.tar.gz"))
        subprocess.run(["tar", "-xzf", archive, "-C", home], check=True)
    options = [f"-D{name}={value}" for name, value in SETTINGS.items()]
    start_java("registry", *options, "-jar", next(home.rglob("*run*.jar")))
    wait_for("the registry", answers)
