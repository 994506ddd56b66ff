"""Runs the compose files of the folder swap. They are written for Kafka's images, and only the image is changed.

The service `setup` must succeed, and all others must become healthy. `x-expect` in each file says what follows:

    inside or outside   the address for a client in another container, or on the host
    settings            that client's settings
    topics              the topics that the file creates, with their numbers of partitions
    refusal             in place of all that, what the service `kafka` must say as it ends
"""

import contextlib
import json
import shutil

from checks import HERE, Client, passed, require, run, wait_until
from compose import Project
from image import make_certificate


def make_secrets(folder):
    """Java's key store and trust store. The broker and its clients have the same certificate."""
    folder.mkdir()
    make_certificate(folder, "DNS:localhost,DNS:kafka")
    (folder / "password").write_text("changeit\n")
    for command in [
        "openssl pkcs12 -export -in certificate.pem -inkey key.pem -out keys.p12 -passout file:password",
        "keytool -importkeystore -srckeystore keys.p12 -srcstorepass changeit "
        "-destkeystore keys.jks -deststoretype JKS -deststorepass changeit",
        "keytool -importcert -noprompt -file certificate.pem -keystore trust.jks -storetype JKS -storepass changeit",
    ]:
        run(*command.split(), cwd=folder)


def up(project):
    project.compose("up", "--detach")
    for service in project.config["services"]:
        if service == "setup":
            require(project.container(service).exit_code() == 0, "the set-up has failed")
        else:
            project.container(service).wait_until_healthy()


def topics(client):
    """This names no topic, so the broker creates none for it."""
    listed = json.loads(run(*client.kcat, "-L", "-J"))["topics"]
    return {it["topic"]: len(it["partitions"]) for it in listed if not it["topic"].startswith("__")}


def check_serves(project, expected):
    up(project)
    if "inside" in expected:
        client = project.client(expected["inside"])
    else:
        client = Client(expected["outside"], settings=expected.get("settings", []))
    wait_until(f"the topics are {expected['topics']}", lambda: topics(client) == expected["topics"])
    topic, partitions = min(expected["topics"].items())
    client.write(topic, partitions, "swapped")
    if "volumes" in project.config:
        project.compose("down")
        up(project)
    client.require_records(topic, partitions, ["swapped"])


def check_refuses(project, advice):
    project.compose("up", "--detach")
    kafka = project.container("kafka")
    require(kafka.exit_code() == 1 and advice in kafka.log(), f"the broker does not say {advice!r}")


def check(engine, *names):
    folder = shutil.copytree(HERE / "swap", engine.work / "swap")
    make_secrets(folder / "secrets")
    for name in names or sorted(it.stem for it in folder.glob("*.yaml")):
        with contextlib.chdir(folder), Project(engine, folder / f"{name}.yaml") as project:
            expected = project.config["x-expect"]
            if "refusal" in expected:
                check_refuses(project, expected["refusal"])
            else:
                check_serves(project, expected)
        passed(name)
