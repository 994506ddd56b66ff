"""A real Kubernetes API server and controller manager, with a stand-in for the machines.

Kubernetes validates the objects, makes the pods of a StatefulSet, rolls them, and lists the
endpoints of Services. `Kubernetes.sync` does the work of the scheduler, the kubelet, the DNS server
and the proxy.
"""

import base64
import json
import os
import re
import ssl
import subprocess
import urllib.error
import urllib.request

from engine import HOST_ADDRESS, Container, PublishedPort, http_status, require, run, wait_until

SERVER = "https://127.0.0.1:6443"
TOKEN = "trial"
MACHINE = "machine"
CONTROLLERS = "statefulset,endpointslice,disruption,serviceaccount"
UNITS = {"m": 0.001, "": 1, "Mi": 1 << 20, "Gi": 1 << 30}


def call(method, path, body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(
        SERVER + path, body and json.dumps(body).encode(), method=method,
        headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": kind})
    with urllib.request.urlopen(request, timeout=60, context=ssl._create_unverified_context()) as answer:
        return json.load(answer)


def quantity(text):
    number, unit = re.fullmatch(r"(\d+)(\D*)", text).groups()
    return int(number) * UNITS[unit]


class Kubernetes:
    def __init__(self, engine):
        self.engine, self.namespace = engine, None
        # Containers by the uid of their pod, and published ports by the name of their Service.
        self.containers, self.published, self.endpoints = {}, {}, {}
        # The most pods that were not ready at the same time.
        self.most_unready = 0
        folder = engine.work / "kubernetes"
        folder.mkdir()
        (folder / "tokens.csv").write_text(f"{TOKEN},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", folder / "key.pem", "2048")
        os.environ["KUBECONFIG"] = str(folder / "config")
        for line in (f"set-cluster trial --server {SERVER} --insecure-skip-tls-verify",
                     f"set-credentials admin --token {TOKEN}",
                     "set-context trial --cluster trial --user admin", "use-context trial"):
            run("kubectl", "config", *line.split())

        def spawn(line):
            with open(folder / f"{line.split()[0]}.log", "w") as log:
                return subprocess.Popen(line.split(), cwd=folder, stdout=log, stderr=log)

        self.servers = [spawn("etcd"), spawn(
            f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {HOST_ADDRESS} "
            "--cert-dir . --token-auth-file tokens.csv --service-cluster-ip-range 10.94.0.0/24 "
            "--service-account-issuer trial --service-account-key-file key.pem "
            "--service-account-signing-key-file key.pem")]
        wait_until("the API server answers", self.add_machine)
        self.servers.append(spawn(f"kube-controller-manager --kubeconfig config --controllers {CONTROLLERS} "
                                  "--leader-elect=false --secure-port 0"))

    @staticmethod
    def add_machine():
        try:
            return call("POST", "/api/v1/nodes", {"metadata": {"name": MACHINE}})
        except OSError:
            return None

    def use_namespace(self, name):
        """Makes a namespace that admits only pods of the Pod Security Standard `restricted`."""
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        call("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
        self.namespace = name

    def api(self, method, path, body=None, group="api/v1"):
        return call(method, f"/{group}/namespaces/{self.namespace}/{path}", body)

    def container(self, pod):
        return next(it for it in self.containers.values() if it.name == pod)

    def sync(self):
        unready = 0
        for pod in self.api("GET", "pods")["items"]:
            unready += not self.sync_pod(pod)
        self.most_unready = max(self.most_unready, unready)
        self.sync_services()

    def sync_pod(self, pod):
        """Takes the pod one step further, and returns whether it is ready."""
        metadata, (specification,) = pod["metadata"], pod["spec"]["containers"]
        uid, path = metadata["uid"], f"pods/{metadata['name']}"
        if "deletionTimestamp" in metadata:
            if uid in self.containers:
                self.containers.pop(uid).stop()
            self.api("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            return False
        if uid not in self.containers:
            self.api("POST", f"{path}/binding", {"metadata": {"name": metadata["name"]},
                                                 "target": {"name": MACHINE}})
            self.containers[uid] = self.start(pod, specification)
        container = self.containers[uid]
        container.pid()
        ports = {it["name"]: it["containerPort"] for it in specification["ports"]}
        probes = [specification[f"{it}Probe"]["httpGet"] for it in ("startup", "readiness", "liveness")]
        is_ready = all(http_status(f"{it['scheme']}://{container.address}:{ports[it['port']]}{it['path']}") == 200
                       for it in probes)
        if [it["status"] for it in pod["status"].get("conditions", []) if it["type"] == "Ready"] != [str(is_ready)]:
            condition = {"type": "Ready", "status": str(is_ready),
                         "lastTransitionTime": run("date", "-u", "+%FT%TZ").strip()}
            self.api("PATCH", f"{path}/status", {"status": {
                "phase": "Running", "podIP": container.address, "podIPs": [{"ip": container.address}],
                "conditions": [condition]}})
        return is_ready

    def start(self, pod, specification):
        require("command" not in specification, "the suite runs only the image's entry point")
        security, limits = pod["spec"]["securityContext"], specification["resources"]["limits"]
        volumes = {it["name"]: it for it in pod["spec"]["volumes"]}
        mounts = [(str(self.volume(pod, volumes[it["name"]], security["fsGroup"])), it["mountPath"],
                   "ro" if it.get("readOnly") else "rw") for it in specification["volumeMounts"]]
        return Container(
            self.engine, pod["spec"]["hostname"], arguments=specification.get("args", []),
            environment=self.environment(pod["metadata"], specification["env"]), mounts=mounts,
            user=[security["runAsUser"], security["runAsGroup"]], groups=[security["fsGroup"]],
            cpus=quantity(limits["cpu"]), memory_bytes=quantity(limits["memory"]))

    def secret(self, name):
        data = self.api("GET", f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def environment(self, metadata, entries):
        fields = {"metadata.name": metadata["name"], "status.hostIP": HOST_ADDRESS}
        fields |= {f"metadata.labels['{key}']": value for key, value in metadata["labels"].items()}
        values = {}
        for entry in entries:
            match entry:
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = fields[path]
                case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                    value = self.secret(name)[key]
                case _:
                    value = re.sub(r"\$\((\w+)\)", lambda it: values.get(it[1], it[0]), entry["value"])
            values[entry["name"]] = value
        return values

    def volume(self, pod, volume, group):
        """As in Kubernetes, a volume belongs to root and to the pod's fsGroup."""
        if claim := volume.get("persistentVolumeClaim"):
            folder = self.engine.work / f"claim-{self.namespace}-{claim['claimName']}"
            (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            return folder
        source = volume.get("secret") or volume["configMap"]
        files = (self.secret(source["secretName"]) if "secret" in volume
                 else self.api("GET", f"configmaps/{source['name']}")["data"])
        # The visible files are links into a hidden directory.
        folder = self.engine.work / f"volume-{pod['metadata']['uid']}-{volume['name']}"
        (folder / "..data").mkdir(parents=True)
        for name, text in files.items():
            file = folder / "..data" / name
            file.write_text(text)
            os.chown(file, 0, group)
            file.chmod(source["defaultMode"])
            (folder / name).symlink_to(f"..data/{name}")
        return folder

    def sync_services(self):
        names, endpoints = [], {}
        for item in self.api("GET", "endpointslices", group="apis/discovery.k8s.io/v1")["items"]:
            service = item["metadata"]["labels"]["kubernetes.io/service-name"]
            domain = f"{service}.{self.namespace}.svc.cluster.local"
            for endpoint in item["endpoints"] or []:
                if endpoint["conditions"]["ready"]:
                    address = endpoint["addresses"][0]
                    names.append((domain, address))
                    names += [(f"{endpoint['hostname']}.{domain}", address)] if "hostname" in endpoint else []
                    endpoints[service] = address, item["ports"][0]["port"]
        self.endpoints = endpoints
        self.engine.network.set_names(names)
        for service in self.api("GET", "services")["items"]:
            name, port = service["metadata"]["name"], service["spec"]["ports"][0]
            if service["spec"]["type"] == "ClusterIP" or name in self.published:
                continue
            # As with many clouds, an annotation chooses the address of a load balancer.
            outer = ((HOST_ADDRESS, port["nodePort"]) if service["spec"]["type"] == "NodePort"
                     else (service["metadata"]["annotations"]["address"], port["port"]))
            self.published[name] = PublishedPort(*outer, lambda name=name: self.endpoints[name])

    def evict(self, pod):
        """Asks for an eviction, as `kubectl drain` does. Returns whether the budget allows it."""
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        try:
            return bool(self.api("POST", f"pods/{pod}/eviction", body))
        except urllib.error.HTTPError as error:
            require(error.code == 429, error.read())
            return False

    def stop_pods(self):
        while self.containers:
            self.containers.popitem()[1].stop()
        while self.published:
            self.published.popitem()[1].close()

    def close(self):
        for server in self.servers:
            server.kill()
