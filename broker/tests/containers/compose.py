"""Runs the services of the compose files, as Docker Compose has parsed them."""

import json

from engine import (REPOSITORY, Client, Container, PublishedPort, exchange_records, http_status,
                    passed, require, run, wait_until)

# A key outside this set would change the container in a way that this suite does not imitate.
KNOWN_KEYS = {"image", "environment", "ports", "volumes", "networks", "cpus", "mem_limit", "read_only",
              "cap_drop", "security_opt", "restart", "stop_grace_period"}


def start(engine, project, name):
    service = project["services"][name]
    unknown = {key for key, value in service.items() if value is not None} - KNOWN_KEYS
    require(not unknown, f"the suite does not know {unknown}")
    mounts = [engine.volume(project["volumes"][it["source"]]["name"], it["target"])
              for it in service["volumes"]]
    return Container(engine, name, environment=service["environment"], mounts=mounts,
                     cpus=service.get("cpus"), memory_bytes=int(service.get("mem_limit", 0)))


def up(engine, project, containers):
    """Like Docker's DNS, the network knows a name only while its container runs."""
    engine.network.set_names([])
    for name in project["services"]:
        for container in containers.values():
            require(not container.is_healthy() or len(containers) > 1, "a lone voter counts as healthy")
        containers[name] = start(engine, project, name)
        engine.network.set_names([(it.name, it.address) for it in containers.values()])
    for container in containers.values():
        wait_until(f"{container.name} is healthy", container.is_healthy)


def down(containers):
    for name in list(containers):
        containers.pop(name).stop()


def check_file(engine, file):
    path = REPOSITORY / "broker/deploy" / file
    project = json.loads(run("docker-compose", "-f", path, "config", "--format", "json"))
    containers, published, consoles = {}, [], []
    for name, service in project["services"].items():
        for port in service["ports"]:
            require(port.get("host_ip") == "127.0.0.1", f"{name} publishes a port beyond the host")
            published.append(PublishedPort(
                port["host_ip"], int(port["published"]),
                lambda name=name, port=port: (containers[name].address, port["target"])))
            consoles += [f"http://127.0.0.1:{port['published']}"] * (port["target"] == 9644)
    up(engine, project, containers)
    nodes, first = len(containers), next(iter(containers))
    inside, outside = Client(f"{first}:9092", engine.network.inside()), Client("127.0.0.1:9092")
    exchange_records(containers[first], nodes, inside, outside)
    for url in consoles:
        status = http_status(f"{url}/api/topics", {"X-Ringlog-Console": "1"})
        require(status == 200, f"the console at {url} answers {status}")
    if nodes > 1:
        containers[first].require_size(shards=1, memory_mib=512)
    down(containers)
    up(engine, project, containers)
    outside.write("trial", nodes, "again")
    inside.require_records("trial", nodes, ["inside", "outside", "again"])
    passed(f"{file} keeps its records in new containers with new addresses")
    down(containers)
    for port in published:
        port.close()


def check(engine):
    for file in "compose.yaml", "compose.cluster.yaml":
        check_file(engine, file)
