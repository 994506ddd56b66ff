"""The Docker engine of the suite: the machine's own, or a private one.

No image comes from a registry. The base images are made from Debian's packages, and kept in perf/cache.
"""

import contextlib
import ctypes
import json
import os
import platform
import shutil
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

from checks import HERE, REPOSITORY, Client, attempt, require, run, wait_until

CACHE = (REPOSITORY / "perf/cache/containers").resolve()
# The only folder that a private engine can write to.
SHARED = CACHE / "shared"
NATIVE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
PROGRAMS = ["ringlog", "ringlog-loadgen"]
# Takes the place of debian:13-slim, and has the certificate authorities too.
BASE_IMAGE = "ringlog-test-base:13"
KCAT_IMAGE = "ringlog-test-kcat:13"
# The address of a private engine's machine, as sandbox.sh sets it.
HOST_ADDRESS = "10.93.0.1"


@contextlib.contextmanager
def unfinished(folder):
    """Gives a path that becomes `folder` if the block succeeds, so the cache has nothing half done."""
    draft = folder.with_suffix(".unfinished")
    shutil.rmtree(draft, ignore_errors=True)
    print(f"installing {folder}", flush=True)
    yield draft
    draft.rename(folder)


def debian(release):
    """Returns the root of a minimal Debian system."""
    root = CACHE / release
    if not root.exists():
        with unfinished(root) as draft:
            run("unshare", "--mount", "debootstrap", "--variant=minbase", "--include=ca-certificates",
                release, draft, timeout=None)
            run("chroot", draft, "apt-get", "clean")
    return root


def debian_with(name, packages, release="trixie"):
    """Returns the root of a Debian system with further packages."""
    root = CACHE / name
    if not root.exists():
        with unfinished(root) as draft:
            run("cp", "-a", debian(release), draft)
            # This keeps the packages from starting their services.
            run("install", "/dev/stdin", draft / "usr/sbin/policy-rc.d", input="#!/bin/sh\nexit 101\n")
            for command in ["update"], ["install", "--yes", "--no-install-recommends", *packages], ["clean"]:
                run("chroot", draft, "apt-get", "-oDpkg::Options::=--force-unsafe-io", *command, timeout=None)
    return root


class Engine:
    """The machine's Docker. Within `with`, it has `image`, which is built from `programs`.

    `work` is the folder of this run, from which containers may mount files.
    """

    # Runs a command where the engine runs.
    prefix = []

    def __init__(self, programs, work):
        self.programs = programs
        self.work = work
        self.image = f"ringlog:{work.name}"

    @classmethod
    def is_running(cls):
        return attempt(*cls.prefix, "sh", "-c", "docker info && docker compose version").returncode == 0

    def __enter__(self):
        self.import_image(BASE_IMAGE, debian("trixie"))
        self.import_image(KCAT_IMAGE, debian_with("kcat", ["kcat"]))
        self.build_image(self.image, self.programs)
        return self

    def __exit__(self, *_):
        self.docker("rmi", "--force", self.image)

    def as_host(self):
        """Within this block, the suite and the programs that it starts are on the engine's machine."""
        return contextlib.nullcontext()

    def docker(self, *arguments, **options):
        return run(*self.prefix, "docker", *arguments, **options)

    def try_docker(self, *arguments, **options):
        return attempt(*self.prefix, "docker", *arguments, **options)

    def import_image(self, name, root):
        if self.docker("images", "--quiet", name):
            return
        unused = [f"--exclude=./{it}" for it in ("var/lib/apt/lists", "usr/share/doc", "usr/share/locale")]
        with subprocess.Popen(["tar", "-C", root, *unused, "-c", "."], stdout=subprocess.PIPE) as tar:
            self.docker("import", "--change", 'CMD ["/bin/sleep", "infinity"]', "-", name, stdin=tar.stdout)

    def build_command(self, *options):
        return [*self.prefix, "docker", "build", "--file", REPOSITORY / "broker/deploy/Dockerfile",
                f"--build-arg=BASE={BASE_IMAGE}", f"--build-arg=AUTHORITIES={BASE_IMAGE}", *options, REPOSITORY]

    def build_image(self, name, programs):
        """Builds the Dockerfile, with the programs of a folder in place of the stage that compiles."""
        with tempfile.TemporaryDirectory(dir=self.work) as stage:
            write_image_files(Path(stage, "files"), programs)
            run(*self.build_command("--build-context", f"build={stage}", "--tag", name))

    def client(self, bootstrap, network, settings=()):
        """kcat in a container on that network."""
        command = ["docker", "run", "--rm", "--interactive", "--network", network, KCAT_IMAGE]
        return Client(bootstrap, [*self.prefix, *command], settings)

    @contextlib.contextmanager
    def temporary(self, kind):
        """A new "volume" or "network"."""
        name = f"{self.work.name}-{os.urandom(4).hex()}"
        self.docker(kind, "create", name)
        try:
            yield name
        finally:
            self.docker(kind, "rm", name)

    @contextlib.contextmanager
    def container(self, *options, image=None, arguments=()):
        """A running container. The options are those of `docker run`."""
        name = self.docker("run", "--detach", *options, image or self.image, *arguments).strip()
        try:
            yield Container(self, name)
        finally:
            self.docker("rm", "--force", "--volumes", name)


def write_image_files(files, programs):
    """Writes what the Dockerfile's stage `files` holds."""
    run("install", "--strip", "-D", "-t", files / NATIVE, *(programs / it for it in PROGRAMS))


class PrivateEngine(Engine):
    """Debian's Docker in the namespaces of sandbox.sh, which also have room for a Kubernetes."""

    sandbox = [HERE / "sandbox.sh", CACHE]
    prefix = [*sandbox, "run"]
    packages = ["docker.io", "docker-cli", "docker-buildx", "docker-compose", "containernetworking-plugins",
                "iproute2"]

    @classmethod
    def start(cls):
        debian_with("root", cls.packages)
        cls.stop()
        log = SHARED / "dockerd.log"
        with open(log, "w") as output:
            process = subprocess.Popen([*cls.sandbox, "start"], stdin=subprocess.DEVNULL, stdout=output,
                                       stderr=output, start_new_session=True)
        wait_until("Docker runs", lambda: process.poll() is not None or cls.is_running())
        require(process.poll() is None, f"Docker has not started:\n{log.read_text()}")

    @classmethod
    def stop(cls):
        if (CACHE / "pid").exists():
            run(*cls.sandbox, "stop")

    @staticmethod
    def proc():
        """The folder in /proc of the sandbox's first process. Its `root` shows the sandbox's files."""
        return Path("/proc", (CACHE / "pid").read_text().strip())

    @contextlib.contextmanager
    def as_host(self):
        variables = {"DOCKER_HOST": f"unix://{SHARED}/docker.sock", "no_proxy": "*", "NO_PROXY": "*"}
        with open("/proc/self/ns/net") as own, open(self.proc() / "ns/net") as private:
            enter_namespace(private)
            try:
                with mock.patch.dict(os.environ, variables):
                    yield
            finally:
                enter_namespace(own)


def enter_namespace(file):
    if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), 0) != 0:
        raise OSError(ctypes.get_errno(), f"cannot enter {file.name}")


class Container:
    def __init__(self, engine, name):
        self.engine = engine
        self.name = name

    def inspect(self):
        return json.loads(self.engine.docker("inspect", self.name))[0]

    def address(self):
        [network] = self.inspect()["NetworkSettings"]["Networks"].values()
        return network["IPAddress"]

    def log(self):
        done = self.engine.try_docker("logs", self.name)
        return done.stdout + done.stderr

    def execute(self, *command, **options):
        return self.engine.try_docker("exec", "--interactive", self.name, *command, **options)

    def is_healthy(self):
        state = self.inspect()["State"]
        require(state["Running"], f"the container has exited with {state['ExitCode']}:\n{self.log()}")
        return state["Health"]["Status"] == "healthy"

    def wait_until_healthy(self):
        wait_until("the container is healthy", self.is_healthy)

    def exit_code(self):
        """Waits for the container's end."""
        return int(self.engine.docker("wait", self.name))

    def stop(self):
        """The broker must stop cleanly."""
        self.engine.docker("stop", "-t", 120, self.name)
        code = self.exit_code()
        require(code == 0 and "stopped cleanly" in self.log(), f"the container has exited with {code}:\n{self.log()}")
