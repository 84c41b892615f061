# The settings of the chart; docs/operate/kubernetes.md says how to use it.

# For the `condition` of a chart that has this one as a dependency.
enabled: true
# The name that all objects begin with. Empty: derived from the release. Set it at the first install: another name is another cluster.
fullnameOverride: ""

image:
  repository: quorate
  # In quotes, and perhaps with a digest: "1.10", "1.10@sha256:…". Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Settings of every pod, jobs included. `voters`, `jobs`, `backup`, and each entry of `learners`, `edges`, `connectors` and
# `outputs` take the same keys. Their resources, annotations, labels and `extra` lists are merged with these, and their other keys
# replace these.
pod:
  resources: {}
  annotations: {}
  labels: {}
  nodeSelector: {}
  tolerations: []
  # Nodes have a podAntiAffinity that gives each its own machine. `podAntiAffinity: {}` turns that off, for a laptop.
  affinity: {}
  # Empty: nodes spread over zones, and the backup over machines.
  topologySpreadConstraints: []
  priorityClassName: ""
  # Empty: user and group 65532, as the Pod Security Standard "restricted" allows. A value replaces the whole default.
  securityContext: {}
  # Empty: a read-only root file system, and no capabilities. A value replaces the whole default.
  containerSecurityContext: {}
  hostAliases: []
  # Your own variables, Secrets and ConfigMaps, in the syntax of Kubernetes.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # With `restartPolicy: Always`, an init container is a sidecar, and does not keep a job from ending.
  extraInitContainers: []

# The volume for an edge's copy, and for the temporary files of backups and restores, which hold unencrypted relationships.
# Each pod needs its own. Empty: an emptyDir on the machine's disk. For example { emptyDir: { medium: Memory } }, or
#   ephemeral:
#     volumeClaimTemplate:
#       spec: { storageClassName: encrypted, accessModes: [ReadWriteOnce], resources: { requests: { storage: 20Gi } } }
scratchVolume: {}

# Listen on [::], which takes IPv6 and IPv4. Needed where pods have an IPv6 address first, or alone.
ipv6: false

voters:
  replicas: 3
  region: ""
  storage: 20Gi
  # Empty: the default class.
  storageClass: ""
  resources:
    requests: { cpu: 500m, memory: 512Mi }
  # The memory that a node's caches and buffers follow. 0: the pod's memory limit, or without one, the memory of the whole machine.
  memoryMiB: 0
  # How long a stopping node still serves, while Services and load balancers remove it. The pod's grace period grows by this time.
  shutdownDelaySeconds: 5
  nodeSelector: {}
  tolerations: []
  # The Service for clients: `annotations`, `labels`, and fields of its spec, such as `type: LoadBalancer`.
  service: {}
  # An existing service account.
  serviceAccount: ""

# Pod settings of the jobs, which have the nodeSelector and tolerations of `voters` by default. The job of a restore or a recovery
# mounts a voter's volume: it takes annotations, labels and the `extra` lists from here, and its other pod settings from `voters`.
# It also gets the variables, volumes, host aliases and service account of `backup`.
jobs: {}

# Learners by region, each with a Service of its own. An entry takes the settings of `voters`, and inherits their values, except for
# nodeSelector, affinity and service:
#   south: { replicas: 2, nodeSelector: { topology.kubernetes.io/region: south } }
learners: {}

# For one Quorate cluster that spans several Kubernetes clusters, with a release in each: see docs/operate/kubernetes.md.
multiCluster:
  # The pods of this release advertise POD.DOMAIN, which must resolve and be reachable in all Kubernetes clusters.
  domain: ""
  # The advertised names of all voters, in the same order in every release. Pods that are not listed join as learners.
  peers: []
  # The address ranges from which the other releases' nodes connect, for the NetworkPolicy.
  peerCidrs: []

# Settings of all nodes, by the names of docs/reference/configuration.md:
#   history: { retain_ms: 604800000 }
settings: {}

membership:
  # Nodes join by themselves, and replace a voter that has lost its volume. Turn it off for an image that is older than the chart.
  automatic: true
  # Whether empty voters form a new cluster at the first install. They do so only once, however often the chart is applied.
  formOnInstall: true

# Each restore and each recovery begins a generation, with pods and volumes of its own. Services reach only the current one.
generation: 1
restore:
  # The backup location that this generation begins with. Its credentials are those of `backup.envFromSecret`.
  from: ""
  # A time or a zookie. Empty: all that the backup has.
  at: ""
  # A Secret with the private key of an encrypted backup, as `identity`.
  identitySecret: ""
recover:
  # The claim of an earlier generation that this one begins with, such as data-quorate-2. It is only read.
  claim: ""
  # The id of that cluster. Empty: the job fails, and its log shows the id and where the data ends.
  abandonCluster: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. With neither this nor an issuer, the chart makes one that lasts ten years.
  secret: ""
  # An issuer of cert-manager: { kind: Issuer, name: quorate }. Whoever has a certificate of its CA can be a node.
  issuer: {}
  # More names under which clients reach the nodes: DNS names or IP addresses. With `secret`, put them in your certificate.
  names: []

keys:
  # A Secret with a key that has all scopes, as `key`. Empty: the chart makes NAME-operator.
  operatorSecret: ""
  # Turn it off to accept only the keys of `fileSecret`.
  operator: true
  # A Secret with keys.toml, from `quorate key create`. Nodes follow its changes without a restart.
  fileSecret: ""

# After each change, a job replaces the voters' pods one at a time, and waits until all are healthy.
podReplacement:
  enabled: true
  # How long it waits for a pod.
  timeout: 10m
  # Empty: the image of the nodes. Name a newer one when you install, or roll back to, an image that is older than the chart.
  image: ""

backup:
  # s3://BUCKET/PATH, gs://… or az://…. Empty: no backup.
  to: ""
  # After a restore or recovery: the id of the cluster whose backups are in that location, in quotes. It does no harm afterwards.
  replaceCluster: ""
  # Public keys of age.
  encryptTo: []
  keep: 7d
  baseEvery: 24h
  # A Secret with the variables of the bucket, such as AWS_ACCESS_KEY_ID.
  envFromSecret: ""
  # For credentials that the cloud gives to a service account.
  serviceAccount: ""
  # A Secret with a key that has the scope admin, as `key`. Empty: the operator's.
  keySecret: ""
  # One is active, and the others wait.
  replicas: 2
  resources: {}

# Edges, connectors and outputs by name. Each needs `keySecret`, a Secret with its key as `key`, and can have `replicas`, `args`,
# `envFromSecret`, `image`, `serviceAccount`, and the keys of `pod`. An edge can have `service`, as the voters do.
#
# An edge needs `clientKeySecret`, a Secret whose `key` its callers must send, or `allowAnonymous: true` if a service mesh
# authenticates them. If that Secret has several keys with commas between them, or the edge's keys come by `args` or variables,
# the PodMonitor needs `metricsKeySecret`, a Secret with one of them as `key`.
#
# An edge needs a certificate that is not of the nodes' CA, or `plaintext: true`:
#   documents: { keySecret: edge-key, clientKeySecret: edge-clients, questions: [document#view], tlsSecret: edge-tls }
edges: {}
# `file` is the text of the mapping (helm --set-file); the Secret has QUORATE_SOURCE and PGPASSWORD. `maxSilence` is
# required: how long the source may be out of date before queries on it fail, from 5s to 24h, or off.
#   crm: { keySecret: crm-key, file: "…", envFromSecret: crm-database, maxSilence: 15m }
connectors: {}
# `file` is the text of the output's configuration; the Secret has QUORATE_TARGET and PGPASSWORD. Pods keep no files, so the target
# must be a database. Permission tables need `maxSilence`, as connectors do.
outputs: {}

metrics:
  # For the Prometheus operator.
  podMonitor: false
  # They cover all clusters: turn them on in one release for each Prometheus.
  rules: false
  # Labels of both, by which a Prometheus selects them.
  labels: {}

# Admits only nodes to the port of nodes.
networkPolicy: true

# More objects for the release, such as an Ingress, a ServiceAccount or an ExternalSecret. They may contain templates.
extraObjects: []
