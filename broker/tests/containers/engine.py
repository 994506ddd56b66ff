"""A stand-in for a container engine: one network, published ports, and processes in a chroot.

The suite has its own network, mount and process namespaces, and plays the host in them. Each
container has further namespaces, a read-only root, no capabilities and a seccomp filter.
"""

import contextlib
import errno
import itertools
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
LAUNCH = [sys.executable, str(Path(__file__).with_name("launch.py"))]
HOST_ADDRESS = "10.93.0.254"
# How long any awaited condition may take on a busy machine.
WAIT_SECONDS = 300
HOSTS_BYTES = 4000


class Failure(Exception):
    """A check has failed."""


def require(condition, otherwise):
    if not condition:
        raise Failure(otherwise)


def passed(what):
    print(f"  ok: {what}", flush=True)


def attempt(*command, **options):
    """Runs a command, and returns its result whether it fails or not."""
    command = [str(word) for word in command]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, **options)


def run(*command, **options):
    """Returns the output of a command that must succeed."""
    done = attempt(*command, **options)
    require(done.returncode == 0, f"{' '.join(done.args)}:\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_until(what, condition):
    deadline = time.monotonic() + WAIT_SECONDS
    while not condition():
        require(time.monotonic() < deadline, f"waited {WAIT_SECONDS} s until {what}")
        time.sleep(0.5)


def http_status(url, headers=()):
    """The status of the answer to a GET request, or None if there is no answer."""
    request = urllib.request.Request(url, headers=dict(headers))
    try:
        # Like a probe of Kubernetes, this checks no certificate.
        with urllib.request.urlopen(request, timeout=30, context=ssl._create_unverified_context()) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def default_seccomp():
    """Podman's default profile, which forbids io_uring, with the error numbers of Docker's."""
    profile = json.loads(Path("/usr/share/containers/seccomp.json").read_text())
    for rule in profile["syscalls"]:
        rule["names"] = [it for it in rule["names"] if not it.startswith(("io_uring", "clone3"))]
    clone3 = {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": errno.ENOSYS}
    return {"defaultErrnoRet": errno.EPERM, "syscalls": [*profile["syscalls"], clone3]}


class Network:
    """A bridge, and the host names that its containers can resolve. The host cannot."""

    def __init__(self, work):
        self.hosts = work / "hosts"
        self.hosts.touch(0o644)
        self.numbers = itertools.count(1)
        os.makedirs("/run/netns", exist_ok=True)
        run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
        self.ip("link set lo up", "link add switch0 address 02:00:00:00:00:01 type bridge",
                f"address add {HOST_ADDRESS}/24 dev switch0", "link set switch0 up")
        self.client_namespace, _ = self.attach()

    @staticmethod
    def ip(*lines):
        for line in lines:
            run("ip", *line.split())

    def attach(self):
        """Returns a new network namespace and its address. No address is used twice."""
        number = next(self.numbers)
        name, address = f"c{number}", f"10.93.0.{number}"
        self.ip(f"netns add {name}", f"link add {name} type veth peer name eth0 netns {name}",
                f"link set {name} master switch0 up", f"-n {name} link set lo up",
                f"-n {name} address add {address}/24 dev eth0", f"-n {name} link set eth0 up")
        return f"/run/netns/{name}", address

    def set_names(self, pairs):
        """Replaces all pairs of name and address. One write of a fixed size hides no name."""
        text = "".join(f"{address} {name}\n" for name, address in [("localhost", "127.0.0.1"), *pairs])
        with open(self.hosts, "r+b", buffering=0) as file:
            file.write(text.ljust(HOSTS_BYTES).encode())

    def inside(self):
        """The prefix that runs a program of this machine as if it were another container."""
        return ["nsenter", f"--net={self.client_namespace}", "unshare", "--mount", "sh", "-c",
                'mount --bind "$0" /etc/hosts && exec "$@"', self.hosts]


class PublishedPort:
    """Forwards the host's connections to the address that `target()` returns at that moment."""

    def __init__(self, host, port, target):
        self.listener = socket.create_server((host, port))
        threading.Thread(target=self.accept, args=[target], daemon=True).start()

    def accept(self, target):
        while True:
            try:
                outer, _ = self.listener.accept()
            except OSError:
                return
            threading.Thread(target=self.forward, args=[outer, target], daemon=True).start()

    def forward(self, outer, target):
        with outer, contextlib.suppress(OSError, LookupError), socket.create_connection(target()) as inner:
            threading.Thread(target=self.copy, args=[outer, inner], daemon=True).start()
            self.copy(inner, outer)

    @staticmethod
    def copy(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    def close(self):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


class Engine:
    """What all containers of a run share. `root` and `config` are those of the image."""

    def __init__(self, work, root, config):
        self.work, self.root, self.config = work, root, config
        self.network = Network(work)
        self.seccomp = default_seccomp()

    def volume(self, name, target):
        """Returns a volume's mount. As in Docker, a new one is a copy of the image's directory."""
        folder = self.work / f"volume-{name}"
        if not folder.exists():
            run("cp", "-a", f"{self.root}{target}", folder)
        return str(folder), target, "rw"


class Container:
    """Runs the image's entry point as process 1. The keywords override what the image says."""

    def __init__(self, engine, name, *, arguments=(), environment=None, mounts=(), user=None,
                 groups=(), cpus=None, memory_bytes=None, seccomp=None):
        self.name, self.config = name, engine.config
        self.program = "sh" if "sh" in arguments[:1] else "/ringlog"
        self.namespace, self.address = engine.network.attach()
        folder = engine.work / f"{name}-{self.address}"
        folder.mkdir()
        root = folder / "root"
        run("cp", "-al", engine.root, root)
        mounts = [*mounts, (str(engine.network.hosts), "/etc/hosts", "ro"),
                  ("/dev/null", "/dev/null", "rw"), ("/dev/urandom", "/dev/urandom", "rw")]
        mounts += [engine.volume(folder.name, target) for target in self.config["Volumes"]
                   if target not in [mount[1] for mount in mounts]]
        for source, target, _ in [("/proc", "/proc", ""), *mounts]:
            point = Path(f"{root}{target}")
            point.parent.mkdir(parents=True, exist_ok=True)
            point.mkdir(exist_ok=True) if os.path.isdir(source) else point.touch()
        # The limits are not enforced. The container only finds them where cgroup v2 shows them.
        limits = root / "sys/fs/cgroup"
        limits.mkdir(parents=True)
        (limits / "cpu.max").write_text(f"{int(cpus * 100000) if cpus else 'max'} 100000\n")
        (limits / "memory.max").write_text(f"{memory_bytes or 'max'}\n")
        self.specification = folder / "specification.json"
        self.specification.write_text(json.dumps({
            "root": str(root), "mounts": mounts, "hostname": name, "groups": groups,
            "user": user or [int(it) for it in self.config["User"].split(":")],
            "environment": dict(it.split("=", 1) for it in self.config["Env"]) | (environment or {}),
            "seccomp": seccomp or engine.seccomp,
        }))
        self.log = folder / "container.log"
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(
                ["nsenter", f"--net={self.namespace}", "unshare", "--mount", "--uts", "--pid", "--kill-child",
                 *LAUNCH, "start", self.specification, *self.config["Entrypoint"], *arguments],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until(f"{name} has started", self.has_started)

    def pid(self):
        """The id of the container's process, as the suite sees it. Fails if it has exited."""
        require(self.process.poll() is None, f"{self.name} has exited:\n{self.log.read_text()}")
        children = attempt("pgrep", "--parent", self.process.pid).stdout
        return int(children) if children else None

    def has_started(self):
        with contextlib.suppress(FileNotFoundError):
            return os.readlink(f"/proc/{self.pid()}/exe").endswith(self.program)
        return False

    def execute(self, *command, **options):
        """Like `docker exec`."""
        return attempt("nsenter", "--target", self.pid(), "--mount", "--net", "--uts", "--pid",
                       *LAUNCH, "exec", self.specification, *command, **options)

    def is_healthy(self):
        """Runs the image's health check once."""
        kind, *command = self.config["Healthcheck"]["Test"]
        require(kind == "CMD", "the health check needs a shell")
        return self.execute(*command).returncode == 0

    def uses_io_uring(self):
        return "[io_uring]" in attempt("ls", "-l", f"/proc/{self.pid()}/fd").stdout

    def require_size(self, shards, memory_mib):
        """Most of the broker's memory is for records, and each shard reports its share."""
        with urllib.request.urlopen(f"http://{self.address}:9644/metrics", timeout=60) as response:
            shares = re.findall(r'memory_budget_bytes.*use="chunks"} (\d+)', response.read().decode())
        total_mib = sum(map(int, shares)) >> 20
        require(len(shares) == shards and memory_mib / 2 < total_mib <= memory_mib,
                f"{self.name} has {len(shares)} shards and {total_mib} MiB for records")

    def stop(self):
        """Like `docker stop`. The broker must stop cleanly, and then its address is silent."""
        os.kill(self.pid(), signal.SIGTERM)
        status, log = self.process.wait(WAIT_SECONDS), self.log.read_text()
        require(status == 0 and "stopped cleanly" in log, f"{self.name} exited with {status}:\n{log}")
        Network.ip(f"link set {Path(self.namespace).name} down")


class Client:
    """kcat. `prefix` says where it runs, and `settings` are librdkafka's."""

    def __init__(self, bootstrap, prefix=(), settings=()):
        self.kcat = [*prefix, "kcat", "-b", bootstrap, *(f"-X{it}" for it in settings)]

    def write(self, topic, partitions, value):
        for partition in range(partitions):
            run(*self.kcat, "-P", "-t", topic, "-p", partition, "-Xenable.idempotence=true",
                "-Xmessage.timeout.ms=120000", input=value)

    def require_records(self, topic, partitions, values):
        """Every partition must have exactly these values."""
        found = run(*self.kcat, "-C", "-t", topic, "-e", "-q", "-f", r"%p %o %s\n").splitlines()
        wanted = [f"{partition} {offset} {value}" for partition in range(partitions)
                  for offset, value in enumerate(values)]
        require(sorted(found) == sorted(wanted), f"{topic} has {found}, and not {wanted}")

    def partitions(self, topic):
        return json.loads(run(*self.kcat, "-L", "-J", "-t", topic))["topics"][0]["partitions"]


def exchange_records(container, nodes, inside, outside):
    """Creates the topic `trial` with a leader on every node. Each client reads the other's records."""
    done = container.execute("ringlog", "topic", "create", "--topic", "trial", "--partitions", nodes)
    require(done.returncode == 0, done.stderr)
    wait_until("every node leads a partition", lambda: nodes == len(
        {it["leader"] for it in inside.partitions("trial")} - {-1}))
    require(all(len(it["replicas"]) == nodes for it in inside.partitions("trial")), "replicas are missing")
    inside.write("trial", nodes, "inside")
    outside.write("trial", nodes, "outside")
    for client in inside, outside:
        client.require_records("trial", nodes, ["inside", "outside"])
    passed(f"clients inside and outside write and read on {nodes} node(s)")
