# The settings of the chart; docs/operate/kubernetes.md says how to use it.

image:
  repository: quorate
  # Empty: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

voters:
  replicas: 3
  region: ""
  storage: 20Gi
  # Empty: the default class.
  storageClass: ""
  resources:
    requests: { cpu: 500m, memory: 512Mi }
  nodeSelector: {}
  tolerations: []

# Learners by region, each with a Service of its own. An entry takes the settings of `voters`, and has their defaults:
#   south: { replicas: 2, nodeSelector: { topology.kubernetes.io/region: south } }
learners: {}

# Settings of all nodes, by the names of docs/reference/configuration.md:
#   history: { retain_ms: 604800000 }
settings: {}

membership:
  # Nodes join by themselves, and replace a voter that has lost its volume. Turn it off for an image that is older than the chart.
  automatic: true
  # Whether `helm install` lets empty voters form a new cluster. Tools that render the chart, such as Argo CD, install it anew each
  # time: turn it off once the cluster exists.
  formOnInstall: true

# Each restore and each recovery begins a generation, with pods and volumes of its own. Services reach only the current one.
generation: 1
restore:
  # The place of the backup that this generation begins with. Its credentials are those of `backup.envFromSecret`.
  from: ""
  # A time or a zookie. Empty: all that the backup has.
  at: ""
  keepZookies: false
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
  # An issuer of cert-manager: { kind: Issuer, name: quorate }. Whoever has a certificate of its authority can be a node.
  issuer: {}
  # More names under which clients reach the nodes.
  names: []

keys:
  # A Secret with a key that has all scopes, as `key`. Empty: the chart makes NAME-operator.
  operatorSecret: ""
  # Turn it off to accept only the keys of `fileSecret`.
  operator: true
  # A Secret with keys.toml, from `quorate key create`. Nodes follow its changes without a restart.
  fileSecret: ""

# After each change, a job replaces the voters' pods one at a time, and waits until all are well.
podReplacement:
  enabled: true
  # How long it waits for a pod.
  timeout: 10m
  # Empty: the image of the nodes. Name a newer one when you go back to an image that is older than the chart.
  image: ""

backup:
  # s3://BUCKET/PATH, gs://… or az://…. Empty: no backup.
  to: ""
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
# `envFromSecret`, `resources`, `nodeSelector` and `tolerations`.
#
# An edge needs a certificate that is not of the nodes' authority, or `plaintext: true`:
#   documents: { keySecret: edge-key, questions: [document#view], tlsSecret: edge-tls }
edges: {}
# `file` is the text of the mapping (helm --set-file); the Secret has QUORATE_SOURCE and PGPASSWORD:
#   crm: { keySecret: crm-key, file: "…", envFromSecret: crm-database }
connectors: {}
# `file` is the text of the output's configuration; the Secret has QUORATE_TARGET and PGPASSWORD. Pods keep no files, so the target
# must be a database.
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
