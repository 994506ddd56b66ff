"""Builds the image as a release does, sends it through a registry, and runs it without options."""

import json
import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

from engine import (REPOSITORY, Client, Container, Failure, PublishedPort, http_status, passed, require,
                    run, wait_until)

NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
REGISTRY = "127.0.0.1:5000"
# The variables that Testcontainers gives to a Kafka container.
KAFKA_NODE = {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": str(2**63 - 1),
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}


def start_registry(work):
    run(*"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext "
         "subjectAltName=IP:127.0.0.1 -keyout registry.key -out registry.crt".split(), cwd=work)
    os.environ["SSL_CERT_FILE"] = str(work / "registry.crt")
    (work / "registry.yml").write_text(json.dumps({
        "version": "0.1",
        "http": {"addr": REGISTRY, "tls": {"certificate": "registry.crt", "key": "registry.key"}},
        "storage": {"filesystem": {"rootdirectory": f"{work}/registry"}}}))
    run("ip", "link", "set", "lo", "up")
    registry = subprocess.Popen(["docker-registry", "serve", "registry.yml"], cwd=work,
                                stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until("the registry answers", lambda: http_status(f"http://{REGISTRY}/v2/"))
    return registry


def make_base(files, architectures):
    """Stands in for the base image, which is on the internet. It has only what the image needs."""
    for architecture in architectures:
        container = run("buildah", "from", "--arch", architecture, "scratch").strip()
        root = run("buildah", "mount", container).strip()
        programs = ["/bin/sh", "/bin/bash", "/bin/sleep"]
        libraries = re.findall(r"\s(/\S+) \(", run("ldd", files / NATIVE / "ringlog", *programs))
        native = {*programs, *libraries} if architecture == NATIVE else []
        run("cp", "--parents", "--dereference", "/etc/ssl/certs/ca-certificates.crt", *native, root)
        run("buildah", "config", "--arch", architecture, "--env", "PATH=/usr/local/bin:/usr/bin:/bin", container)
        run("buildah", "commit", "--rm", "--manifest", f"{REGISTRY}/base", container)
    run("buildah", "manifest", "push", "--all", f"{REGISTRY}/base", f"docker://{REGISTRY}/base")


def build(work, program):
    """Returns the root directory and the configuration of the image for this machine."""
    files = REPOSITORY / "target/image-files"
    if program:
        files = work / "files"
        (files / "empty").mkdir(parents=True)
        (files / NATIVE).mkdir()
        shutil.copy(program, files / NATIVE / "ringlog")
    require((files / NATIVE).exists(), "Run `.ci/release archives` first, or give --program.")
    architectures = sorted(it.parent.name for it in files.glob("*/ringlog"))
    storage = work / "storage.conf"
    storage.write_text(f'[storage]\ndriver="vfs"\ngraphroot="{work}/images"\nrunroot="{work}/images-run"')
    os.environ["CONTAINERS_STORAGE_CONF"] = str(storage)
    registry = start_registry(work)
    make_base(files, architectures)
    name = f"{REGISTRY}/ringlog:trial"
    variables = os.environ | {"RELEASE_BASE": f"{REGISTRY}/base", "RELEASE_IMAGE_FILES": str(files)}
    for command in "image", "push":
        run(REPOSITORY / ".ci/release", command, name, env=variables)
    run("buildah", "rmi", "--all", "--force")
    for architecture in sorted(architectures, key=lambda it: it == NATIVE):
        container = run("buildah", "from", "--pull-always", "--arch", architecture, name).strip()
        root = Path(run("buildah", "mount", container).strip())
        for program in (files / architecture).iterdir():
            run("cmp", root / "usr/local/bin" / program.name, program)
    registry.kill()
    passed(f"a registry returns the right program for {' and '.join(architectures)} under one name")
    return root, json.loads(run("buildah", "inspect", container))["Docker"]["config"]


def check(engine):
    container = Container(engine, "plain")
    engine.network.set_names([("plain", container.address)])
    wait_until("the container is healthy", container.is_healthy)
    status = Path(f"/proc/{container.pid()}/status").read_text()
    for line in "Uid:\t9092", "CapEff:\t0000000000000000", "Seccomp:\t2":
        require(line in status, f"the process lacks {line!r}")
    require(not container.uses_io_uring(), "the default filter allows io_uring")
    client = Client("plain:9092", engine.network.inside())
    client.write("trial", 1, "plain")
    client.require_records("trial", 1, ["plain"])
    container.stop()
    passed("the image serves without any option, as user 9092 and without io_uring")

    profile = json.loads((REPOSITORY / "broker/deploy/seccomp.json").read_text())
    container = Container(engine, "tuned", arguments=["--advertised-host", "127.0.0.1"], seccomp=profile,
                          cpus=0.5, memory_bytes=1 << 30)
    port = PublishedPort("127.0.0.1", 9092, lambda: (container.address, 9092))
    wait_until("the container is healthy", container.is_healthy)
    require(container.uses_io_uring(), "seccomp.json does not allow io_uring")
    container.require_size(shards=1, memory_mib=256)
    client = Client("127.0.0.1:9092")
    client.write("trial", 1, "tuned")
    client.require_records("trial", 1, ["tuned"])
    container.stop()
    port.close()
    passed("it uses io_uring under seccomp.json, sizes itself by the limits, and serves the host")

    keys = engine.work / "keys.pem"
    keys.write_text("".join((engine.work / f"registry.{it}").read_text() for it in ("key", "crt")))
    container = Container(engine, "https", mounts=[(str(keys), "/keys.pem", "ro")], environment={
        "RINGLOG_HTTP_LISTEN": "https://0.0.0.0:9644", "KAFKA_SSL_KEYSTORE_LOCATION": "/keys.pem"})
    wait_until("the container is healthy", container.is_healthy)
    container.stop()
    passed("the health check also works when the HTTP port has TLS")
    check_testcontainers(engine)
    check_swap(engine)


def check_testcontainers(engine):
    """Repeats the steps of `KafkaContainer` and `ConfluentKafkaContainer` of Testcontainers 2.0 for Java."""
    script = "/tmp/testcontainers_start.sh"
    for vendor in "kafka", "confluent":
        temporary = engine.work / f"tmp-{vendor}"
        temporary.mkdir()
        command = ["sh", "-c", f"while [ ! -f {script} ]; do sleep 0.1; done; {script}"]
        container = Container(engine, vendor, arguments=command, environment=KAFKA_NODE,
                              mounts=[(str(temporary), "/tmp", "rw")])
        engine.network.set_names([(vendor, container.address), ("localhost", "127.0.0.1")])
        port = PublishedPort("127.0.0.1", 32768, lambda: (container.address, 9092))
        unfinished = temporary / "unfinished"
        unfinished.write_text("#!/bin/bash\nexport KAFKA_ADVERTISED_LISTENERS="
                              f"PLAINTEXT://127.0.0.1:32768,BROKER://{vendor}:9093\n/etc/{vendor}/docker/run\n")
        unfinished.chmod(0o777)
        unfinished.rename(temporary / Path(script).name)
        wait_until("the log has Kafka's line",
                   lambda: "Transitioning from RECOVERY to RUNNING" in container.log.read_text())
        require(container.is_healthy(), "the line has come before the broker was ready")
        client = Client("127.0.0.1:32768")
        client.write("trial", 1, vendor)
        client.require_records("trial", 1, [vendor])
        container.process.kill()
        port.close()
    passed("the image starts in the way of Testcontainers")


def check_swap(engine):
    """A compose file for Kafka has its volume at the place of Kafka's image, and names no directory."""
    variables = KAFKA_NODE | {"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://swap:9092,BROKER://swap:9093"}
    client = Client("swap:9092", engine.network.inside())

    def start(mounts, user=None, more=None):
        container = Container(engine, "swap", mounts=mounts, user=user, environment=variables | (more or {}))
        engine.network.set_names([("swap", container.address), ("localhost", "127.0.0.1")])
        wait_until("the container is healthy", container.is_healthy)
        return container

    for number, (target, data) in enumerate([("/var/lib/kafka/data", ""), ("/bitnami", "/kafka/data")]):
        volume = engine.work / f"swapped-{number}"
        volume.mkdir(0o750)
        os.chown(volume, 1000, 1000)
        mounts, user = [(str(volume), target, "rw")], [1000, 1000]
        first = start(mounts, user, {"KAFKA_LOG_DIRS": target + data})
        client.write("trial", 1, "before")
        first.stop()
        second = start(mounts, user)
        client.require_records("trial", 1, ["before"])
        second.stop()
        try:
            start(mounts)
        except Failure as refusal:
            require("Permission denied" in str(refusal), refusal)
        else:
            raise Failure("the broker has started although it cannot use the volume")
    passed("it finds the volume of a Kafka image, and refuses to start if it may not use it")
