"""Installs, upgrades and scales the Helm chart in a real Kubernetes. Each case has a namespace of its own."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import urllib.request

import kubernetes
from checks import (HERE, REPOSITORY, Client, attempt, exchange_records, http_status, passed, require,
                    require_size, run, wait_until)
from engine import BASE_IMAGE, CACHE, HOST_ADDRESS, PROGRAMS, unfinished
from kubernetes import TOOLS, Kubernetes, Namespace, background

CHART = REPOSITORY / "broker/deploy/helm"
# The chart and the programs from which the case `upgrade` starts.
OLD_COMMIT = "96efb26f"
OLD = CACHE / "ringlog-0.6.0"
PYTHON_CLIENT = CACHE / "confluent-kafka"

SMALL = {"requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"cpu": 1, "memory": "1Gi"}}
SECURED = {"tls": {"secretName": "tls"}, "sasl": {"secretName": "sasl"}}
LOAD_BALANCERS = ["10.96.0.1", "10.96.0.2", "10.96.0.3"]
PASSWORD = "a-secret"
ROLLING_UPDATES = 5
WRITE_SECONDS_MAX = 2


def install():
    kubernetes.install()
    if not PYTHON_CLIENT.exists():
        with unfinished(PYTHON_CLIENT) as draft:
            run(sys.executable, "-m", "venv", draft)
            run(draft / "bin/pip", "install", "--requirement", REPOSITORY / "broker/examples/requirements.txt")
    if not OLD.exists():
        with unfinished(OLD) as draft:
            source = draft / "source"
            run("git", "clone", "--shared", "--no-checkout", REPOSITORY, source)
            run("git", "checkout", OLD_COMMIT, cwd=source)
            run("cargo", "build", "--locked", "--target-dir=target", *(f"--bin={it}" for it in PROGRAMS),
                cwd=source, timeout=None)
            run("mv", "broker/deploy/helm", *(f"target/debug/{it}" for it in PROGRAMS), draft, cwd=source)
            shutil.rmtree(source)


class Release(Namespace):
    """A namespace with the release `ringlog`."""

    def helm(self, *arguments, **options):
        return attempt("helm", "--namespace", self.name, *arguments, **options)

    def try_change(self, values, chart=CHART):
        """Installs the release, or upgrades it. The values of earlier calls stay."""
        common = {"image": {"tag": self.kubernetes.engine.image.split(":")[1]}, "resources": SMALL,
                  "oneNodePerMachine": False}
        return self.helm("upgrade", "--install", "ringlog", chart, "--reset-then-reuse-values", "--values", "-",
                         input=json.dumps(common | values))

    def change(self, values, chart=CHART):
        done = self.try_change(values, chart)
        require(done.returncode == 0, done.stderr)

    def deploy(self, values, chart=CHART):
        self.change(values, chart)
        self.await_rollout()

    def require_refusal(self, values, fix):
        done = self.try_change(values)
        require(done.returncode != 0 and fix in done.stderr, f"{values}: {done.stdout}{done.stderr}")

    def await_rollout(self):
        for item in self.get("statefulsets")["items"]:
            name = f"statefulset/{item['metadata']['name']}"
            self.kubectl("rollout", "status", name, "--timeout=10m", timeout=None)
            self.kubectl("wait", name, "--timeout=4m", f"--for=jsonpath={{.status.replicas}}={item['spec']['replicas']}")

    def ringlog(self, line):
        """Returns what a command prints in the first pod."""
        return self.kubectl("exec", "ringlog-0", "--", "ringlog", *line.split())

    def await_health(self, brokers=3, controllers=3):
        def has_all_nodes():
            done = self.pod("ringlog-0").execute("ringlog", "cluster", "status", "--wait")
            voters = re.findall(r":9093 +(active|standby)", done.stdout)
            return done.returncode == 0 and len(voters) == controllers and done.stdout.count(" running ") == brokers

        wait_until(f"{brokers} brokers and {controllers} controllers are healthy", has_all_nodes)

    def fill(self, client, partitions):
        self.ringlog(f"topic create --topic trial --partitions {partitions}")
        client.write("trial", partitions, "before")

    def add_certificates(self):
        """Makes the Secret `tls`, and returns the settings of a client."""
        names = [f"DNS:*.ringlog-nodes.{self.domain}", f"DNS:ringlog.{self.domain}",
                 *(f"IP:{it}" for it in [HOST_ADDRESS, *LOAD_BALANCERS])]
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.crt".split(), cwd=self.folder)
        run(*f"{new} -subj /CN=ringlog -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false "
             f"-addext subjectAltName={','.join(names)} -keyout tls.key -out tls.crt".split(), cwd=self.folder)
        files = {name: (self.folder / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}
        self.add_secret("tls", files | {"tls-combined.pem": files["tls.key"] + files["tls.crt"]})
        return [f"ssl.ca.location={self.folder}/ca.crt", "security.protocol=SSL"]

    def add_secrets(self):
        """Makes the Secrets of SECURED, and returns the settings of the administrator's client."""
        self.add_secret("sasl", {
            "password": PASSWORD,
            "nodePassword": "another-secret",
            "client.properties":
                "security.protocol=SASL_SSL\nssl.truststore.location=/etc/ringlog/tls/ca.crt\n"
                "sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram."
                f'ScramLoginModule required username="admin" password="{PASSWORD}";\n'})
        return [*self.add_certificates(), "security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512",
                "sasl.username=admin", f"sasl.password={PASSWORD}"]


def require_kept(client, partitions):
    """The topic of `Release.fill` must still have its records, and take new ones."""
    client.write("trial", partitions, "after")
    client.require_records("trial", partitions, ["before", "after"])


def check_values(release):
    run("helm", "lint", "--strict", CHART)
    for values, fix in [
        ({"replica": 3}, "replica"),
        ({"external": {"enabled": True}} | SECURED, "external.hosts needs"),
        ({"external": {"enabled": True, "type": "NodePort"}}, "Set sasl.secretName"),
        ({"racks": {"names": ["a", "b"]}}, "a rack for each node"),
        ({"controllers": {"replicas": 0}}, "Set controllers.replicas to 3 or 5"),
        ({"controllers": {"replicas": 11}, "replicas": 11}, "Set controllers.replicas to 3 or 5"),
        ({"controllers": {"replicas": 5}}, "Raise replicas"),
        ({"decommissioned": [2]}, "take it out of the list"),
        ({"settings": {"min.insync.replicas": 4}}, "Lower that setting"),
        ({"settings": {"log.dirs": "/other"}}, "use storage.disks"),
        ({"env": [{"name": "RINGLOG_VOTERS", "value": "0@a:9093"}]}, "use replicas and controllers"),
    ]:
        release.require_refusal(values, fix)
    done = attempt("helm", "template", "a" * 40, CHART, "--set", "controllers.separate=true")
    require("Shorten the release's name" in done.stderr, f"a long name is accepted: {done.stderr}")
    run("helm", "install", "defaults", CHART, "--dry-run=server")
    monitored = run("helm", "template", CHART, "--set",
                    "metrics.podMonitor.enabled=true,metrics.podMonitor.loginSecret=l,tls.secretName=s")
    require("serverName: " in monitored and "basicAuth:" in monitored, "the PodMonitor lacks TLS or its login")
    passed("the chart passes helm lint, and refuses wrong values")


def check_plain(release):
    release.deploy({"external": {"enabled": True, "type": "NodePort", "allowAnonymous": True},
                    "racks": {"names": ["east", "west", "north"]}, "podLabels": {"team": "data"},
                    "networkPolicy": {"enabled": True},
                    "extraVolumes": [{"name": "more", "configMap": {"name": "ringlog"}}],
                    "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}]})
    release.await_health()
    require("north" in release.ringlog("cluster status"), "the nodes have no racks")
    first = release.pod("ringlog-0")
    pod = first.inspect()
    require(pod["metadata"]["labels"]["team"] == "data" and pod["spec"]["serviceAccountName"] == "ringlog", pod)
    require(first.execute("test", "-e", "/more/ringlog.toml").returncode == 0, "the extra volume is not mounted")
    require_size(first.address(), shards=1, memory_mib=256)
    inside = release.client("ringlog")
    outside = Client(f"{HOST_ADDRESS}:30092")
    exchange_records(first, 3, inside, outside)

    before = release.pod_uids()
    wait_until("the budget allows an eviction", release.pod("ringlog-1").evict)
    require(not release.pod("ringlog-2").evict(), "the budget allows two evictions at once")
    wait_until("the pod is replaced", lambda: release.pod_uids() - before)
    release.await_rollout()
    release.await_health()
    passed("the disruption budget lets one node go, which returns with another address")

    before = release.pod_uids()
    ready = release.folder / "ready-pods"
    with background(ready, "kubectl", "--namespace", release.name, "get", "statefulset/ringlog", "--watch",
                    "--output=jsonpath={.status.availableReplicas} "):
        release.deploy({"settings": {"num.partitions": 2, "log.segment.bytes": 1 << 29}})
    require(set(ready.read_text().split()) == {"2", "3"}, f"the numbers of ready pods were {ready.read_text()}")
    for uid in before:
        [log] = release.folder.glob(f"*_{uid}_*.log")
        require("stopped cleanly" in log.read_text(), f"{log.name} shows no clean stop")
    outside.write("trial", 3, "upgraded")
    outside.write("automatic", 2, "new")
    inside.require_records("trial", 3, ["inside", "outside", "upgraded"])
    passed("helm upgrade restarts one pod at a time, and keeps the records")


def check_secured(release):
    admin = release.add_secrets()
    external = {"enabled": True, "hosts": LOAD_BALANCERS, "annotations": {"address": "{host}"}}
    release.deploy(SECURED | {"settings": {"super.users": "User:boss"}, "external": external})
    release.await_health()
    # A cloud would write each load balancer's address into its Service. kube-proxy then routes that address.
    for node in range(3):
        service = f"service/ringlog-{node}-external"
        ingress = [{"ip": release.get(service)["metadata"]["annotations"]["address"]}]
        release.kubectl("patch", service, "--subresource=status", "--patch",
                        json.dumps({"status": {"loadBalancer": {"ingress": ingress}}}))
    first = release.pod("ringlog-0")
    require(http_status(f"https://{first.address()}:9644/") == 200, "the console has no TLS")
    bootstrap = f"{LOAD_BALANCERS[0]}:9094"
    exchange_records(first, 3, release.client("ringlog", admin), Client(bootstrap, (), admin))
    for wrong in "security.protocol=PLAINTEXT", "security.protocol=SSL", "sasl.password=wrong":
        done = attempt(*Client(bootstrap, (), [*admin, wrong]).kcat, "-L", "-m", "2")
        require(done.returncode != 0, f"a client with {wrong} is served")
    release.require_refusal({"sasl": {"secretName": ""}, "external": {"enabled": False}}, "Leave sasl.secretName")
    passed("with TLS and SASL, a client needs both")


def check_growth(release):
    client = release.client("ringlog", release.add_certificates())
    release.deploy({"replicas": 1, "tls": {"secretName": "tls", "combinedKey": "tls-combined.pem"}})
    release.await_health(brokers=1, controllers=1)
    release.fill(client, 1)
    release.deploy({"replicas": 3})
    release.await_health()
    client.require_records("trial", 1, ["before"])
    passed("one node with TLS grows to three voters")

    release.require_refusal({"replicas": 1, "decommissioned": [1, 2]}, "Set replicas to at least 2")
    release.require_refusal({"controllers": {"replicas": 1}}, "Set controllers.replicas=3")
    release.require_refusal({"tls": {"secretName": "", "combinedKey": ""}}, "helm uninstall")
    release.helm("uninstall", "ringlog").check_returncode()
    wait_until("the pods are gone", lambda: not release.pod_uids())
    release.require_refusal({"replicas": 1}, "Keep the number of replicas")
    release.require_refusal({"controllers": {"separate": True}}, "Set controllers.separate=false")
    release.deploy({})
    release.await_health()
    require_kept(release.client("ringlog"), 1)
    passed("changes that would break the quorum are refused, and a second install finds the records")


def check_large(release):
    client = release.client("ringlog")
    release.deploy({"replicas": 4})
    before = release.pod_uids()
    release.deploy({"replicas": 12})
    release.await_health(brokers=12)
    release.fill(client, 12)
    partitions = client.partitions("trial")
    require({it["leader"] for it in partitions} == set(range(12)), f"some broker leads nothing: {partitions}")
    require(all(len(it["replicas"]) == 3 for it in partitions), f"replicas are missing: {partitions}")
    release.require_refusal({"replicas": 11}, "ringlog cluster decommission 11")
    release.ringlog("cluster decommission 11 --yes")
    release.deploy({"replicas": 11, "decommissioned": [11]})
    release.ringlog("cluster decommission 11 --yes")
    release.await_health(brokers=11)
    require_kept(client, 12)
    require(before < release.pod_uids(), "a change of the number of brokers has restarted others")
    passed("4 brokers grow to 12, and one leaves again, without a restart of the others")


def check_voters(release):
    client = release.client("ringlog")
    release.deploy({"replicas": 4})
    release.await_health(brokers=4)
    release.fill(client, 4)
    release.deploy({"replicas": 5, "controllers": {"replicas": 5}})
    release.await_health(brokers=5, controllers=5)
    release.ringlog("cluster decommission 4 --yes")
    release.deploy({"replicas": 4, "controllers": {"replicas": 4}, "decommissioned": [4]})
    release.ringlog("cluster decommission 4 --yes")
    release.await_health(brokers=4, controllers=4)
    require_kept(client, 4)
    passed("a broker with data and a new one become controllers, and a controller leaves")


def check_controllers(release):
    client = release.client("ringlog", release.add_secrets())
    release.deploy(SECURED | {"controllers": {"separate": True, "resources": SMALL}})
    release.await_health()
    release.fill(client, 3)
    require(all(len(it["replicas"]) == 3 for it in client.partitions("trial")), "replicas are missing")
    status = release.kubectl("exec", "ringlog-controller-0", "--", "ringlog", "cluster", "status", "--wait")
    require(re.search(r"1002 +ringlog-controller-2", status), status)
    budgets = [it["status"]["expectedPods"] for it in release.get("poddisruptionbudgets")["items"]]
    require(budgets == [3, 3], f"the disruption budgets cover {budgets} pods")
    release.require_refusal({"controllers": {"separate": False}}, "Set controllers.separate=true")
    release.deploy({"controllers": {"replicas": 4}})
    release.await_health(controllers=4)
    release.require_refusal({"controllers": {"replicas": 3}}, "ringlog cluster decommission 1003")
    release.ringlog("cluster decommission 1003 --yes")
    release.deploy({"controllers": {"replicas": 3}, "decommissioned": [1003]})
    release.await_health()
    require_kept(client, 3)
    passed("separate controllers with TLS and logins grow from 3 to 4, and shrink again")


def check_disks(release):
    def disks_with(topic):
        found = release.kubectl("exec", "ringlog-0", "--", "sh", "-c", f"dirname /var/lib/*/data/{topic}-*")
        return set(found.split())

    client = release.client("ringlog")
    release.deploy({"storage": {"disks": 2}})
    release.await_health()
    release.fill(client, 4)
    require(len(disks_with("trial")) == 2, "a disk has no replicas")
    release.require_refusal({"storage": {"disks": 1}}, "Set storage.disks to at least 2")
    release.require_refusal({"storage": {"disks": 3}}, "--cascade=orphan")
    release.kubectl("delete", "statefulset/ringlog", "--cascade=orphan")
    release.change({"storage": {"disks": 3}})
    for node in range(3):
        release.kubectl("delete", f"pod/ringlog-{node}")
        release.await_health()
    release.await_rollout()
    client.write("later", 1, "new")
    require(len(disks_with("later") - disks_with("trial")) == 1, "the new disk has no replica")
    require_kept(client, 4)
    passed("brokers use two disks and get a third, and no disk can be taken away")


def check_upgrade(release):
    release.kubernetes.engine.build_image("ringlog:old", OLD)
    release.kubernetes.load_image("ringlog:old")
    client = release.client("ringlog", release.add_secrets())
    release.deploy(SECURED | {"replicas": 4, "image": {"tag": "old"}}, OLD / "helm")
    release.await_health(brokers=4)
    release.fill(client, 4)
    release.deploy({})
    release.await_health(brokers=4)
    require_kept(client, 4)
    passed("a cluster of 0.6.0 keeps its records and its users in an upgrade")


def prometheus_config(rules):
    """The usual job for all pods with the annotations prometheus.io/*."""
    pod = "__meta_kubernetes_pod"
    return {"global": {"scrape_interval": "2s", "evaluation_interval": "2s"}, "rule_files": [str(rules)],
            "scrape_configs": [{
                "job_name": "kubernetes-pods",
                "kubernetes_sd_configs": [{"role": "pod", "kubeconfig_file": os.environ["KUBECONFIG"]}],
                "relabel_configs": [
                    {"source_labels": [f"{pod}_annotation_prometheus_io_scrape"], "action": "keep", "regex": "true"},
                    {"source_labels": [f"{pod}_ip", f"{pod}_annotation_prometheus_io_port"], "separator": ":",
                     "target_label": "__address__"},
                    {"action": "labelmap", "regex": f"{pod}_label_(.+)"},
                    {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
                    {"source_labels": [f"{pod}_name"], "target_label": "pod"}]}]}


def check_alert(release):
    address = "127.0.0.1:9190"

    def pods_in(query):
        with urllib.request.urlopen(f"http://{address}/api/v1/query", f"query={query}".encode(), 60) as answer:
            series = [it["metric"] for it in json.load(answer)["data"]["result"]]
        return {it["pod"] for it in series if it["namespace"] == release.name}

    release.deploy({})
    # A pod of another application, which never answers Prometheus either.
    like = release.pod("ringlog-0").inspect()
    container = {"name": "other", "image": BASE_IMAGE,
                 "securityContext": like["spec"]["containers"][0]["securityContext"]}
    kubernetes.create({
        "kind": "Pod",
        "metadata": {"name": "other", "namespace": release.name, "annotations": like["metadata"]["annotations"]},
        "spec": {"containers": [container], "securityContext": like["spec"]["securityContext"]}})
    shipped = (REPOSITORY / "broker/deploy/monitoring/alerts.yml").read_text()
    rules = release.folder / "alerts.yml"
    rules.write_text(re.sub(r"\bfor: \w+", "for: 30s", shipped))
    config = release.folder / "prometheus.yml"
    config.write_text(json.dumps(prometheus_config(rules)))
    with background(release.folder / "prometheus.log", TOOLS / "bin/prometheus", f"--config.file={config}",
                    f"--storage.tsdb.path={release.folder}/series", f"--web.listen-address={address}"):
        wait_until("Prometheus is ready", lambda: http_status(f"http://{address}/-/ready") == 200)
        wait_until("all pods are scraped", lambda: len(pods_in("up==1")) == 3 and pods_in("up==0") == {"other"})
        release.change({"env": [{"name": "RINGLOG_MEMORY", "value": "1M"}]})
        firing = 'ALERTS{alertname="RinglogNodeDown",alertstate="firing"}'
        wait_until("the alert fires", lambda: pods_in(firing))
        require(pods_in(firing) == {"ringlog-2"}, f"the alert fires for {pods_in(firing)}")
        [status] = release.pod("ringlog-2").inspect()["status"]["containerStatuses"]
        require(status["restartCount"] and "Give --memory" in status["lastState"]["terminated"]["message"], status)
        release.change({"env": []})
        release.kubectl("delete", "pod/ringlog-2")
        release.await_health()
        wait_until("the alert ends", lambda: not pods_in(firing))
    passed("a pod in a crash loop says why and raises an alert, and a pod of another application raises none")


@contextlib.contextmanager
def steady_writes(release, topic, bootstrap, settings):
    """Writes to a new topic during the block. The list that it gives then has the writes."""
    release.ringlog(f"topic create --topic {topic} --partitions 6")
    command = [*release.as_pod, PYTHON_CLIENT / "bin/python", HERE / "steady_writer.py", topic,
               f"bootstrap.servers={bootstrap}", *settings]
    log = release.folder / f"writer-{topic}.log"
    with (open(log, "w") as errors,
          subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors) as writer):
        require(writer.stdout.readline(), log.read_text())
        writes = []
        yield writes
        output, _ = writer.communicate()
    require(writer.returncode == 0, log.read_text())
    log.with_suffix(".json").write_bytes(output)
    writes += json.loads(output)


def check_rolling(release):
    admin = release.add_secrets()
    release.deploy(SECURED | {"external": {"enabled": True, "type": "NodePort", "firstNodePort": 30192}})
    release.await_health()
    node_ports = ",".join(f"{HOST_ADDRESS}:{30192 + node}" for node in range(3))
    with (steady_writes(release, "outside", node_ports, admin) as outside,
          steady_writes(release, "inside", f"ringlog.{release.domain}:9092", admin) as inside):
        for update in range(ROLLING_UPDATES):
            before = release.pod_uids()
            release.deploy({"podAnnotations": {"update": str(update)}})
            require(not before & release.pod_uids(), "the update has not replaced every pod")
        release.await_health()
    reader = Client(node_ports, (), admin)
    for topic, writes in ("outside", outside), ("inside", inside):
        slowest = max(writes, key=lambda it: it["seconds"])
        print(f"  {topic}: the slowest of {len(writes)} writes took {slowest['seconds']:.2f} s, at {slowest['at']}")
        errors = {it["error"] for it in writes} - {None}
        require(not errors, f"writes have failed: {errors}")
        found = run(*reader.kcat, "-C", "-t", topic, "-e", "-q").split()
        require(sorted(map(int, found)) == list(range(len(writes))), f"{topic} has lost or repeated records")
    slow = sum(it["seconds"] > WRITE_SECONDS_MAX for it in outside + inside)
    require(not slow, f"{slow} writes have waited for more than {WRITE_SECONDS_MAX} s")
    passed(f"in {ROLLING_UPDATES} rolling updates, no write waits more than {WRITE_SECONDS_MAX} s, and none is lost")


CASES = {"values": check_values, "plain": check_plain, "secured": check_secured, "growth": check_growth,
         "large": check_large, "voters": check_voters, "controllers": check_controllers, "disks": check_disks,
         "upgrade": check_upgrade, "alert": check_alert, "rolling": check_rolling}


def check(engine, *cases):
    require(set(cases) <= set(CASES), f"the cases of the chart are {', '.join(CASES)}")
    with contextlib.ExitStack() as cleanup:
        cluster = Kubernetes(engine, cleanup)
        cluster.start()
        for name in cases or CASES:
            with Release(cluster, name) as release:
                CASES[name](release)
