"""Runs the compose files of broker/deploy."""

import json
import os

from checks import REPOSITORY, Client, exchange_records, http_status, passed, require, require_size, wait_until
from engine import Container


class Project:
    """A compose file, in which RINGLOG_IMAGE is the image under test. The end of `with` removes everything."""

    def __init__(self, engine, file):
        self.engine = engine
        self.file = file
        self.config = json.loads(self.compose("config", "--format", "json"))

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(self.compose("logs", "--tail", 20))
        self.compose("down", "--volumes", "--timeout", 0)

    def compose(self, *arguments):
        return self.engine.docker("compose", "--project-name", self.engine.work.name, "--file", self.file,
                                  *arguments, env=os.environ | {"RINGLOG_IMAGE": self.engine.image})

    def container(self, service):
        return Container(self.engine, self.compose("ps", "--all", "--quiet", service).strip())

    def client(self, bootstrap):
        return self.engine.client(bootstrap, self.config["networks"]["default"]["name"])


def require_lone_voter_waits(project, service):
    project.compose("up", "--detach", service)
    container = project.container(service)
    wait_until("the HTTP port answers", lambda: http_status(f"http://{container.address()}:9644/ready"))
    require(container.execute("ringlog", "probe").returncode == 1, "a lone voter counts as healthy")


def check_project(project):
    services = project.config["services"]
    nodes = len(services)
    first = min(services)
    if nodes > 1:
        require_lone_voter_waits(project, first)
    project.compose("up", "--wait")
    inside = project.client(f"{first}:9092")
    outside = Client("127.0.0.1:9092")
    exchange_records(project.container(first), nodes, inside, outside)
    for name, service in services.items():
        for port in service["ports"]:
            require(port.get("host_ip") == "127.0.0.1", f"{name} publishes a port beyond the host")
        [console] = [it["published"] for it in service["ports"] if it["target"] == 9644]
        status = http_status(f"http://127.0.0.1:{console}/api/topics", {"X-Ringlog-Console": "1"})
        require(status == 200, f"the console of {name} answers {status}")
    if nodes > 1:
        require_size(project.container(first).address(), shards=1, memory_mib=512)
    for name in services:
        project.container(name).stop()
    project.compose("down")
    project.compose("up", "--wait")
    outside.write("trial", nodes, "again")
    inside.require_records("trial", nodes, ["inside", "outside", "again"])
    passed(f"{project.file.name} keeps its records in new containers")


def check(engine, *files):
    for file in files or ["compose.yaml", "compose.cluster.yaml"]:
        with Project(engine, REPOSITORY / "broker/deploy" / file) as project:
            check_project(project)
