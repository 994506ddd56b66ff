"""A real Kubernetes of one machine, in the sandbox of the private engine.

Its DNS server caches every answer for 30 seconds. Its volumes are folders that are made in advance.
"""

import contextlib
import json
import os
import secrets
import shutil
import signal
import subprocess
import threading

from checks import Client, attempt, require, run, wait_until
from engine import BASE_IMAGE, HOST_ADDRESS, SHARED

TOOLS = SHARED / "kubernetes-1.34"
# Debian's Prometheus cannot discover pods.
PACKAGES = ["etcd", "coredns", "kubernetes-helm=4", "kubernetes-client=1.34", "kubernetes-server=1.34",
            "kubernetes-node=1.34", "prometheus"]
POD_NETWORK = "10.95.0.0/24"
# No volume is used twice, so this must be enough for all cases together.
VOLUMES = 80

CONTAINERD = f"""
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{BASE_IMAGE}"
restrict_oom_score_adj = true
cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "." }}
"""
NETWORK = {"cniVersion": "1.0.0", "name": "pods", "plugins": [
    {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "hairpinMode": True,
     "ipam": {"type": "host-local", "subnet": POD_NETWORK}}]}
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [HOST_ADDRESS], "clusterDomain": "cluster.local",
    "failSwapOn": False, "oomScoreAdj": 0,
    "imageGCHighThresholdPercent": 100, "evictionHard": {"nodefs.available": "1Gi"},
}
COREFILE = f"""
.:53 {{
    bind {HOST_ADDRESS}
    kubernetes cluster.local in-addr.arpa {{
        kubeconfig config trial
        ttl 30
    }}
    cache 30
}}
"""


def install():
    if not (TOOLS / "bin/kubelet").exists():
        run(shutil.which("micromamba") or "conda", "create", "--yes", "--prefix", TOOLS,
            "--override-channels", "--channel", "conda-forge", *PACKAGES, timeout=None)


@contextlib.contextmanager
def background(log, *command):
    """Runs a command during the block, and then ends it and its children."""
    with open(log, "w") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        yield
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def create(*objects):
    items = [{"apiVersion": "v1"} | it for it in objects]
    run("kubectl", "create", "-f", "-", input=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


class Kubernetes:
    """The ExitStack `cleanup` undoes what the methods do."""

    def __init__(self, engine, cleanup):
        self.engine = engine
        self.cleanup = cleanup
        self.folder = engine.work / "kubernetes"
        os.environ["KUBECONFIG"] = str(self.folder / "config")
        os.environ["PATH"] += f":{TOOLS}/bin"

    def start(self):
        self.folder.mkdir()
        self.start_control_plane()
        self.start_machine()
        create(*(self.volume(f"volume-{number}") for number in range(VOLUMES)))
        wait_until("the machine is ready", lambda: " Ready " in run("kubectl", "get", "nodes"))

    def spawn(self, line):
        command = line.split()
        log = self.folder / f"{command[0]}.log"
        self.cleanup.enter_context(background(log, *self.engine.prefix, "env", "--chdir", self.folder, *command))

    def start_control_plane(self):
        token = secrets.token_hex()
        (self.folder / "tokens.csv").write_text(f"{token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", self.folder / "key.pem", "2048")
        for line in (f"set-cluster trial --server https://{HOST_ADDRESS}:6443 --insecure-skip-tls-verify",
                     f"set-credentials admin --token {token}",
                     "set-context trial --cluster trial --user admin", "use-context trial"):
            run("kubectl", "config", *line.split())
        self.spawn("etcd --unsafe-no-fsync")
        self.spawn(f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {HOST_ADDRESS} "
                   "--cert-dir . --token-auth-file tokens.csv --service-cluster-ip-range 10.94.0.0/24 "
                   "--service-account-issuer trial --service-account-key-file key.pem "
                   "--service-account-signing-key-file key.pem")
        wait_until("the API server is ready", lambda: attempt("kubectl", "get", "--raw", "/readyz").returncode == 0)
        for program in "kube-controller-manager", "kube-scheduler":
            self.spawn(f"{program} --kubeconfig config --leader-elect=false --secure-port 0")

    def start_machine(self):
        (self.folder / "containerd.toml").write_text(CONTAINERD)
        (self.folder / "pods.conflist").write_text(json.dumps(NETWORK))
        (self.folder / "kubelet.yaml").write_text(json.dumps(KUBELET | {"podLogsDir": f"{self.folder}/pods"}))
        (self.folder / "Corefile").write_text(COREFILE)
        # Docker lets the machine forward only the packets of its own containers.
        run(*self.engine.prefix, "iptables", "--policy", "FORWARD", "ACCEPT")
        self.spawn("containerd --config containerd.toml")
        wait_until("containerd runs", lambda: attempt(*self.engine.prefix, "ctr", "version").returncode == 0)
        self.load_image(BASE_IMAGE)
        self.load_image(self.engine.image)
        self.spawn(f"kubelet --kubeconfig config --config kubelet.yaml --node-ip {HOST_ADDRESS}")
        self.spawn("kube-proxy --kubeconfig config --conntrack-max-per-core 0 --oom-score-adj 0 "
                   f"--cluster-cidr {POD_NETWORK}")
        self.spawn("coredns")

    def load_image(self, name):
        run(*self.engine.prefix, "sh", "-c", 'docker save "$0" | ctr -n k8s.io images import -', name)

    def volume(self, name):
        folder = self.folder / "volumes" / name
        (folder / "lost+found").mkdir(0o700, parents=True)
        any_machine = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        return {"kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "capacity": {"storage": "50Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [any_machine]}}}}


class Namespace:
    """Admits only pods of the Pod Security Standard `restricted`, and keeps their logs in `folder`."""

    def __init__(self, kubernetes, name):
        self.kubernetes = kubernetes
        self.name = name
        self.domain = f"{name}.svc.cluster.local"
        self.folder = kubernetes.engine.work / name
        # Runs a program of this machine with the DNS settings of a pod.
        self.as_pod = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"',
                       self.folder / "resolv.conf"]
        self.closed = threading.Event()

    def __enter__(self):
        self.folder.mkdir()
        (self.folder / "resolv.conf").write_text(
            f"nameserver {HOST_ADDRESS}\nsearch {self.domain} svc.cluster.local cluster.local\noptions ndots:5\n")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        create({"kind": "Namespace", "metadata": {"name": self.name, "labels": labels}})
        threading.Thread(target=self.keep_logs).start()
        return self

    def __exit__(self, failure, *_):
        self.closed.set()
        if failure:
            print(self.try_kubectl("get", "pods", "--output=wide").stdout)
            print(self.try_kubectl("logs", "--selector=app.kubernetes.io/name", "--prefix").stdout)
        self.kubectl("delete", "statefulsets,services", "--all")
        self.kubectl("delete", "pods", "--all", "--now")

    def keep_logs(self):
        """The kubelet deletes a log together with its pod, so this gives each one a second name."""
        while not self.closed.wait(1):
            with contextlib.suppress(FileNotFoundError):
                for log in self.kubernetes.folder.glob(f"pods/{self.name}_*/*/*.log"):
                    kept = self.folder / f"{log.parents[1].name}_{log.name}"
                    if not kept.exists():
                        kept.hardlink_to(log)

    def kubectl(self, *arguments, **options):
        return run("kubectl", "--namespace", self.name, *arguments, **options)

    def try_kubectl(self, *arguments, **options):
        return attempt("kubectl", "--namespace", self.name, *arguments, **options)

    def get(self, what):
        return json.loads(self.kubectl("get", what, "--output=json"))

    def add_secret(self, name, files):
        create({"kind": "Secret", "metadata": {"name": name, "namespace": self.name}, "stringData": files})

    def pod(self, name):
        return Pod(self, name)

    def pod_uids(self):
        return {it["metadata"]["uid"] for it in self.get("pods")["items"]}

    def client(self, service, settings=()):
        return Client(f"{service}.{self.domain}:9092", self.as_pod, settings)


class Pod:
    def __init__(self, namespace, name):
        self.namespace = namespace
        self.name = name

    def inspect(self):
        return self.namespace.get(f"pod/{self.name}")

    def address(self):
        return self.inspect()["status"]["podIP"]

    def execute(self, *command):
        return self.namespace.try_kubectl("exec", self.name, "--", *command)

    def evict(self):
        """Asks for an eviction, as `kubectl drain` does. Returns whether the budget allows it."""
        path = f"/api/v1/namespaces/{self.namespace.name}/pods/{self.name}/eviction"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": self.name}}
        done = attempt("kubectl", "create", "--raw", path, "-f", "-", input=json.dumps(body))
        require(done.returncode == 0 or "disruption budget" in done.stderr, done.stderr)
        return done.returncode == 0
