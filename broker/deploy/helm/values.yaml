# ../../docs/operating/kubernetes.md explains these values.

image:
  # Where your cluster pulls the image from.
  repository: ringlog
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The number of brokers. A broker's id is its pod's index.
replicas: 3

controllers:
  # The number of controllers, from 1 to 9. Default: 3, or all brokers if they are fewer and `separate` is false.
  replicas: null
  # With false, the first brokers are also the controllers. With true, the controllers have pods of their own,
  # and the ids 1000, 1001 and so on. You cannot change this later.
  separate: false
  # These two apply only to separate controllers.
  resources:
    requests: {cpu: 1, memory: 1Gi}
    limits: {cpu: 1, memory: 1Gi}
  storage: {size: 10Gi, className: ""}

# The ids of the nodes for which you have run `ringlog cluster decommission`. The chart removes no other node.
decommissioned: []

# Broker settings by Kafka's names, such as `num.partitions: 6`.
settings: {}
# Further variables, such as {name: RINGLOG_DURABILITY, value: synced}.
env: []
# Who may use the console on port 9644: auto, login, open or off. With open, everyone may also change
# the schema registry, unless `env` sets RINGLOG_REGISTRY.
console: auto

# Each node's broker.rack. Give at most one of these, and spread the pods with topologySpreadConstraints.
racks:
  # The label of the pod that has its rack. From version 1.35, Kubernetes copies the label
  # topology.kubernetes.io/zone from the machine to the pod.
  podLabel: ""
  # A rack for each node, in the order of the pods. Use this only if each volume ties its pod to that rack.
  names: []

# Ringlog runs one shard for each CPU of the limit, and takes a quarter of the memory limit for records.
# Without limits, it sizes itself for the whole machine.
resources:
  requests: {cpu: 2, memory: 4Gi}
  limits: {cpu: 2, memory: 4Gi}

# Each broker's volumes.
storage:
  # How many volumes a broker has. You can add some later, but not remove any.
  disks: 1
  # The size of each.
  size: 50Gi
  # Default: the cluster's default class.
  className: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. With it, every port uses TLS, also the console's.
  secretName: ""
  # A key of that Secret that holds both the private key and the certificates, such as cert-manager's
  # tls-combined.pem. With it, a renewed certificate needs no restart.
  combinedKey: ""

sasl:
  # A Secret with the keys `password` and `nodePassword`. With it, every client logs in with SCRAM-SHA-512,
  # and ACLs apply.
  secretName: ""
  # The first user, who has the `password` and may do everything.
  user: admin
  # The user with the `nodePassword`, as whom the nodes log in to each other.
  nodeUser: ringlog-node

# One Service for each broker, for clients outside Kubernetes.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name or address by which clients reach each node, in the order of the pods. With NodePort,
  # the default is the address of the pod's machine.
  hosts: []
  # With LoadBalancer: the port of every Service.
  port: 9094
  # With NodePort: the port of node 0. Node 1 has the next port, and so on.
  firstNodePort: 30092
  # Annotations of each Service. "{host}" stands for the node's entry in `hosts`.
  annotations: {}
  # With LoadBalancer: the networks that may connect. Default: all.
  sourceRanges: []
  # Allow outside clients without `sasl`. Whoever reaches the port can then read and delete everything.
  allowAnonymous: false

serviceAccount:
  # Whether the chart makes one. Without a token in the pods, it serves only as their identity, as for a bucket.
  create: true
  # Default: the name of the StatefulSet if the chart makes one, and otherwise the namespace's default.
  name: ""
  annotations: {}

# Lets only the nodes reach the controllers' port, and only these peers the other ports.
networkPolicy:
  enabled: false
  # Who may reach the Kafka port 9092, as entries of a NetworkPolicy's `from`. Default: the namespace's pods.
  clients: [{podSelector: {}}]
  # Who may reach the console, the metrics and the schema registry on port 9644. Without logins, they can change schemas.
  monitoring: [{podSelector: {}}]

# How Prometheus finds the metrics.
metrics:
  # The annotations prometheus.io/scrape, port and scheme on each pod.
  annotations: true
  # A PodMonitor for the Prometheus Operator, with the labels by which your Prometheus selects it.
  podMonitor:
    enabled: false
    labels: {}
    # A Secret with the `username` and `password` of a user who has Describe on the cluster. With `sasl`,
    # the series of topics and groups need this login.
    loginSecret: ""

# How long a start may take before Kubernetes restarts the node. After a crash, a node checks its logs first.
startupSeconds: 1800
# How long a stop may take. A stop hands the partitions over and flushes all logs.
terminationGracePeriodSeconds: 120
# RollingUpdate, or OnDelete to restart each pod yourself.
updateStrategy: RollingUpdate
# A restarted node is ready when its replicas are in sync. A rolling update then waits this much longer.
minReadySeconds: 0

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 9092
  runAsGroup: 9092
  fsGroup: 9092
  fsGroupChangePolicy: OnRootMismatch
  # If the runtime's default profile forbids io_uring, Ringlog uses epoll.
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Default: no two brokers share a machine, nor do two controllers. With false, they may, and then fail together.
oneNodePerMachine: true
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}
# Further volumes of each pod, and their mounts in its container.
extraVolumes: []
extraVolumeMounts: []
clusterDomain: cluster.local
