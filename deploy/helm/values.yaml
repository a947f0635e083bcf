# The steps are in docs/how-to/run-in-kubernetes.md. One release of this chart is one node.

# Required: the image of the release folder's Dockerfile, best named by its digest.
image: ""
imagePullSecrets: []

# True: the node does not run, and its container waits for `kubectl exec`. For founding, restore and repair.
maintenance: false
# True: follow the chain until this node becomes a member.
observe: false
# With a ConfigMap whose key `genesis.json` is the genesis document, the node is an observer, and makes its own files.
observer:
  genesisConfigMap: ""
  # True: a new observer may go without `tlsSecret`, so its tokens cross the cluster's network in plain text.
  allowHttp: false
  # True: a new observer may go without `passphraseSecret`, so its volume and its backups hold a plain key.
  unencrypted: false
  # Further options of `synod observe`, word by word.
  options: []
# A Secret of the type kubernetes.io/tls, for the HTTP API. The node sees it in /etc/synod-tls, and follows renewals.
# An observer uses it by itself. A member's config must name the files in `http.tls`.
tlsSecret: ""
# A Secret whose key `passphrase` opens the node's keys. Empty if they are not encrypted.
passphraseSecret: ""

# The ports of the node's config.
ports:
  listen: 7000
  http: 8000
  metrics: 9100
# How the other members reach the port `listen`.
service:
  type: ClusterIP
  annotations: {}

# The node's files. The storage class must keep synced writes.
# A new node keeps every block, so choose a class whose volumes can grow (docs/how-to/keep-history.md).
volume:
  size: 20Gi
  storageClass: ""
# With an existing claim, a further container writes checked backups there. The node sees them in /var/backups/synod.
backup:
  claim: ""
  # The node warns if its last backup is two days old.
  everyMinutes: 1440
  keep: 3
  resources: {}

# The peers of a NetworkPolicy that may reach these ports. Default: the pods of this namespace, and all pods.
networkPolicy:
  enabled: true
  httpFrom: [{ podSelector: {} }]
  metricsFrom: [{ namespaceSelector: {} }]
# The node's job in Prometheus, which must begin with `synod`. Default: synod-RELEASE.NAMESPACE.
# The alerts page if no node of a job serves. So give one job only to nodes that can replace each other for their users.
job: ""
# For the Prometheus Operator. The pod also has the annotations prometheus.io/*.
podMonitor:
  enabled: false
  labels: {}

resources:
  requests: { cpu: "1", memory: 1Gi }
nodeSelector: {}
tolerations: []
affinity: {}

# The application runs in a second container, if `module` is set.
app:
  # The module's path in the image, `evm` or `abci`.
  module: ""
  # Its local options, word by word.
  options: []
  # For `evm` and `abci`: a Secret whose key `secret` has the secrets of the RPC, which a permissioned chain needs.
  rpcSecret: ""
  # An image that adds the module to the node's image. Default: the node's image.
  image: ""
  env: []
  volume:
    size: 20Gi
    storageClass: ""
  resources:
    requests: { cpu: 500m, memory: 512Mi }
