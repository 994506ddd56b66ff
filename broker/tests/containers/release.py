"""Builds the image with Buildah as a release does, sends it through a registry, and runs it in Docker."""

import contextlib
import json
import os
import subprocess
from pathlib import Path
from unittest import mock

from checks import REPOSITORY, http_status, passed, require, run, wait_until
from engine import NATIVE, debian, write_image_files
from image import make_certificate

REGISTRY = "127.0.0.1:5000"
BASE = f"{REGISTRY}/base"
IMAGE = f"{REGISTRY}/ringlog:trial"


@contextlib.contextmanager
def registry(work):
    make_certificate(work, "IP:127.0.0.1")
    (work / "registry.yml").write_text(json.dumps({
        "version": "0.1",
        "http": {"addr": REGISTRY, "tls": {"certificate": "certificate.pem", "key": "key.pem"}},
        "storage": {"filesystem": {"rootdirectory": f"{work}/registry"}}}))
    with subprocess.Popen(["docker-registry", "serve", "registry.yml"], cwd=work,
                          stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            wait_until("the registry answers", lambda: http_status(f"https://{REGISTRY}/v2/"))
            yield
        finally:
            process.kill()


def push_base(architectures):
    """The base for another architecture has no programs, so the build fails if it wants to run one."""
    for architecture in architectures:
        container = run("buildah", "from", "--arch", architecture, "scratch").strip()
        root = run("buildah", "mount", container).strip()
        run("cp", "-a", "--parents", "." if architecture == NATIVE else "etc/ssl", root, cwd=debian("trixie"))
        run("buildah", "config", "--arch", architecture, "--env", "PATH=/usr/local/bin:/usr/bin", container)
        run("buildah", "commit", "--rm", "--manifest", BASE, container)
    run("buildah", "manifest", "push", "--all", BASE, f"docker://{BASE}")
    run("buildah", "rmi", "--all", "--force")


def check_programs(files):
    architectures = sorted(it.parent.name for it in files.glob("*/ringlog"))
    push_base(architectures)
    for command in "image", "push":
        run(REPOSITORY / ".ci/release", command, IMAGE)
    run("buildah", "rmi", "--all", "--force")
    for architecture in architectures:
        container = run("buildah", "from", "--pull-always", "--arch", architecture, IMAGE).strip()
        root = Path(run("buildah", "mount", container).strip())
        require((root / "usr/bin/bash").exists() == (architecture == NATIVE), f"{architecture} has the wrong base")
        for program in (files / architecture).iterdir():
            run("cmp", root / "usr/local/bin" / program.name, program)
    passed(f"a registry returns the right programs for {' and '.join(architectures)} under one name")


def check(engine):
    work = engine.work / "release"
    work.mkdir()
    # `.ci/release archives` leaves the folders of all architectures side by side.
    files = engine.programs.parent
    if engine.programs.name != NATIVE:
        files = work / "files"
        write_image_files(files, engine.programs)
    storage = work / "storage.conf"
    storage.write_text(f'[storage]\ndriver="overlay"\ngraphroot="{work}/images"\nrunroot="{work}/images-run"\n'
                       'options.overlay.skip_mount_home="true"')
    variables = {"CONTAINERS_STORAGE_CONF": str(storage), "SSL_CERT_FILE": str(work / "certificate.pem"),
                 "RELEASE_BASE": BASE, "RELEASE_IMAGE_FILES": str(files)}
    with registry(work), mock.patch.dict(os.environ, variables):
        try:
            check_programs(files)
        finally:
            run("buildah", "rm", "--all")
        engine.docker("pull", IMAGE)
    with engine.container("--user=1001", "--volume=/bitnami", image=IMAGE) as container:
        container.wait_until_healthy()
        done = container.execute("kafka-topics.sh", "--bootstrap-server", "localhost:9092", "--list")
        require(done.returncode == 0, done.stderr)
        container.stop()
    engine.docker("rmi", IMAGE)
    passed("Docker runs that image, with its health check, its folders and Kafka's scripts")
