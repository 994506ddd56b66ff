"""Installs, upgrades and scales the Helm chart with the real `helm`, and runs its pods."""

import json

from engine import (HOST_ADDRESS, REPOSITORY, Client, attempt, exchange_records, http_status, passed,
                    require, run, wait_until)
from kubernetes import Kubernetes

CHART = REPOSITORY / "broker/deploy/helm"
SMALL = {"resources": {"requests": {"cpu": 1, "memory": "1Gi"}, "limits": {"cpu": 1, "memory": "1Gi"}}}
LOAD_BALANCERS = ["127.0.1.1", "127.0.1.2", "127.0.1.3"]
PASSWORD = "a-secret"


def deploy(cluster, values):
    """Installs or upgrades the release, and waits until all pods are current and ready."""
    run("helm", "upgrade", "--install", "ringlog", CHART, "--namespace", cluster.namespace,
        "--values", "-", input=json.dumps(SMALL | values))
    await_rollout(cluster)


def await_rollout(cluster):
    def is_done():
        cluster.sync()
        found = cluster.api("GET", "statefulsets/ringlog", group="apis/apps/v1")
        status, replicas = found["status"], found["spec"]["replicas"]
        return (status.get("observedGeneration") == found["metadata"]["generation"]
                and status.get("updatedReplicas") == status.get("availableReplicas") == replicas
                and len(cluster.containers) == replicas)

    wait_until("the StatefulSet is rolled out", is_done)
    cluster.sync()


def await_health(cluster):
    """Returns what `ringlog cluster status` prints in a pod."""
    done = cluster.container("ringlog-0").execute("ringlog", "cluster", "status", "--wait")
    require(done.returncode == 0, done.stdout + done.stderr)
    return done.stdout


def inside(cluster, settings=(), host="ringlog"):
    bootstrap = f"{host}.{cluster.namespace}.svc.cluster.local:9092"
    return Client(bootstrap, cluster.engine.network.inside(), settings)


def check_values():
    run("helm", "lint", "--strict", CHART)
    for values, words in [
        ("replica=3", "replica"),
        ("external.enabled=true,sasl.secretName=s", "external.hosts needs"),
        ("external.enabled=true,external.type=NodePort", "would need no login"),
        ("racks.names={a,b}", "a rack for each node"),
    ]:
        done = attempt("helm", "template", CHART, "--set", values)
        require(done.returncode != 0 and words in done.stderr, f"{values}: {done.stderr}")
    run("helm", "install", "defaults", CHART, "--dry-run=server")
    require("serverName: " in run("helm", "template", CHART, "--set",
                                  "metrics.podMonitor.enabled=true,tls.secretName=s"), "there is no PodMonitor")
    passed("the chart passes helm lint, and refuses wrong values")


def check_plain(cluster):
    cluster.use_namespace("plain")
    values = {"external": {"enabled": True, "type": "NodePort", "allowAnonymous": True},
              "racks": {"names": ["east", "west", "north"]}, "podLabels": {"team": "data"},
              "networkPolicy": {"enabled": True},
              "extraVolumes": [{"name": "more", "configMap": {"name": "ringlog"}}],
              "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}]}
    deploy(cluster, values)
    require("north" in await_health(cluster), "the nodes have no racks")
    pod = cluster.api("GET", "pods/ringlog-0")
    require(pod["metadata"]["labels"]["team"] == "data" and pod["spec"]["serviceAccountName"] == "ringlog", pod)
    mounted = cluster.container("ringlog-0").execute("sh", "-c", "test -e /more/ringlog.toml")
    require(mounted.returncode == 0, "the extra volume is not mounted")
    cluster.container("ringlog-0").require_size(shards=1, memory_mib=256)
    outside = Client(f"{HOST_ADDRESS}:30092")
    exchange_records(cluster.container("ringlog-0"), 3, inside(cluster), outside)

    wait_until("the budget allows an eviction", lambda: cluster.evict("ringlog-1"))
    require(not cluster.evict("ringlog-2"), "the budget allows two evictions at once")
    cluster.sync()
    await_rollout(cluster)
    await_health(cluster)
    passed("the disruption budget lets one node go, which returns with another address")

    cluster.most_unready, before = 0, set(cluster.containers)
    values["settings"] = {"num.partitions": 2, "log.segment.bytes": 1 << 29}
    deploy(cluster, values)
    require(not before & set(cluster.containers), "a changed setting has not restarted every pod")
    require(cluster.most_unready == 1, f"{cluster.most_unready} pods were not ready at the same time")
    outside.write("trial", 3, "upgraded")
    outside.write("automatic", 2, "new")
    inside(cluster).require_records("trial", 3, ["inside", "outside", "upgraded"])
    passed("helm upgrade restarts one pod at a time, and keeps the records")
    cluster.stop_pods()


def make_certificates(cluster):
    """Makes the Secret `tls`, and returns the path of the authority's certificate."""
    folder = cluster.engine.work / cluster.namespace
    folder.mkdir()
    domain = f"{cluster.namespace}.svc.cluster.local"
    names = [f"DNS:*.ringlog-nodes.{domain}", f"DNS:ringlog.{domain}", *(f"IP:{it}" for it in LOAD_BALANCERS)]
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    run(*f"{new} -subj /CN=ca -keyout ca.key -out ca.crt".split(), cwd=folder)
    run(*f"{new} -subj /CN=ringlog -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:false "
         f"-addext subjectAltName={','.join(names)} -keyout tls.key -out tls.crt".split(), cwd=folder)
    files = {name: (folder / name).read_text() for name in ("ca.crt", "tls.crt", "tls.key")}
    files["tls-combined.pem"] = files["tls.key"] + files["tls.crt"]
    cluster.api("POST", "secrets", {"metadata": {"name": "tls"}, "stringData": files})
    return folder / "ca.crt"


def check_secured(cluster):
    cluster.use_namespace("secured")
    tls = [f"ssl.ca.location={make_certificates(cluster)}"]
    cluster.api("POST", "secrets", {"metadata": {"name": "sasl"}, "stringData": {
        "password": PASSWORD,
        "nodePassword": "another-secret",
        "client.properties":
            "security.protocol=SASL_SSL\nssl.truststore.location=/etc/ringlog/tls/ca.crt\n"
            "sasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.scram."
            f'ScramLoginModule required username="admin" password="{PASSWORD}";\n'}})
    deploy(cluster, {"tls": {"secretName": "tls"}, "sasl": {"secretName": "sasl"},
                     "settings": {"super.users": "User:boss"},
                     "external": {"enabled": True, "hosts": LOAD_BALANCERS, "annotations": {"address": "{host}"}}})
    require(http_status(f"https://{cluster.container('ringlog-0').address}:9644/") == 200, "the console has no TLS")
    login = [*tls, "security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-512", "sasl.username=admin"]
    admin, bootstrap = [*login, f"sasl.password={PASSWORD}"], f"{LOAD_BALANCERS[0]}:9094"
    exchange_records(cluster.container("ringlog-0"), 3, inside(cluster, admin), Client(bootstrap, (), admin))
    for settings in [], [*tls, "security.protocol=SSL"], [*login, "sasl.password=wrong"]:
        done = attempt(*Client(bootstrap, (), settings).kcat, "-L", "-m", "2")
        require(done.returncode != 0, f"a client with {settings} is served")
    passed("with TLS and SASL, a client needs both")
    cluster.stop_pods()


def check_growth(cluster):
    cluster.use_namespace("growing")
    client = inside(cluster, [f"ssl.ca.location={make_certificates(cluster)}", "security.protocol=SSL"])
    values = {"tls": {"secretName": "tls", "combinedKey": "tls-combined.pem"}}
    deploy(cluster, values | {"replicas": 1})
    client.write("trial", 1, "alone")
    deploy(cluster, values | {"replicas": 3})
    wait_until("there are three voters", lambda: await_health(cluster).count("standby") == 2)
    client.require_records("trial", 1, ["alone"])
    passed("one node with TLS grows to three voters")
    cluster.stop_pods()


def check(engine):
    cluster = Kubernetes(engine)
    check_values()
    check_plain(cluster)
    check_secured(cluster)
    check_growth(cluster)
    cluster.close()
