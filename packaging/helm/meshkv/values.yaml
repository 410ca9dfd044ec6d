# Required: the image that you built from packaging/Containerfile, with its tag.
image: ""
imagePullSecrets: []

# A Job creates the two Secrets below unless they exist, and chooses the agents' directory. It needs a Role in the namespace.
# Without the Job, you create the Secrets, and the agents use agents.hostPath itself.
setup:
  enabled: true

# If you set either of these names, the Job creates no Secret. Set them if a controller such as Sealed Secrets creates the
# Secrets, because the Job could be faster. To create both yourself:
#
#   meshkv ca init --out ca
#   kubectl create secret generic meshkv --from-file=authority.pem=ca/authority.pem
#   kubectl create secret generic meshkv-join --from-literal=token="$(cat ca/join-token)"
#
# The Secret with the key authority.pem, which only the servers mount. Default: the release's name.
authoritySecret: ""
# The Secret with the key token, with which the agents join. Default: the release's name and "-join".
joinSecret: ""

# The DNS domain of the Kubernetes cluster, for the servers' certificates.
clusterDomain: cluster.local

servers:
  # 1, 3 or 5. Before you lower the number, run "meshkv decommission POD" for each pod that will be deleted. After you
  # raise it again, run "meshkv decommission POD --undo". With 5, run "meshkv voters KEYSPACE 5" to tolerate two failures.
  replicas: 3
  # Kubernetes does not let an upgrade change the size or the class. An empty class selects the default one.
  storage: 10Gi
  storageClass: ""
  # More flags for "meshkv agent", such as --strong-history=24h.
  extraArgs: []
  resources:
    requests: {cpu: 50m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}

# An agent on every Kubernetes node. Applications connect to port 7951 of their node's address (status.hostIP).
# The agents use host ports and a host directory, so their namespace must allow the privileged Pod Security level.
agents:
  enabled: true
  # The data directory on each Kubernetes node. Default: a subdirectory of /var/lib/RELEASE-agent that is new for each
  # installation. If you set it, empty it on every node before you install a new cluster.
  hostPath: ""
  hostPort: 7951
  extraArgs: []
  resources:
    requests: {cpu: 20m, memory: 64Mi}
  nodeSelector: {}
  tolerations:
    - operator: Exists
  priorityClassName: ""
  podAnnotations: {}

# Spreads the servers evenly over the zones, and gives each pod the zone of its Kubernetes node. Servers then run only on
# nodes with the label topology.kubernetes.io/zone. Kubernetes copies that label to pods from version 1.35 on. With an
# older version the servers are still spread, but meshkv does not learn the zones.
zones:
  enabled: false

# Answers DNS queries about services on port 53 of the Service RELEASE-dns. Every pod answers, the agents included.
dns:
  enabled: false
  domain: consul
  # A fixed address for the Service, which you can put in the configuration of CoreDNS.
  clusterIP: ""

# Serves Consul's HTTP API over TLS, on port 8500 of the servers and on a host port of the agents.
consul:
  enabled: false
  hostPort: 8500

monitoring:
  # A PodMonitor and a PrometheusRule with meshkv's alerts. They require the Prometheus Operator.
  enabled: false
  # The Secret with the keys token (an access token) and ca.pem. Default: the release's name and "-metrics".
  secret: ""
  # The labels by which your Prometheus selects PodMonitors and PrometheusRules.
  labels: {}
  # A ConfigMap with the Grafana dashboard, labeled for Grafana's sidecar.
  dashboard: false
