# The manual of this chart is docs/operate/kubernetes.md.

# The number of servers: 1, 3, 5 or 7. New ones join by themselves.
replicas: 3

image:
  # No registry has a name that begins with `localhost`: copy that image to yours, and name it here.
  repository: localhost/folkmoot
  # The default is the version of the chart's program.
  tag: ""
  pullPolicy: IfNotPresent
  # Secrets for the registry, each as NAME or {name: NAME}.
  pullSecrets: []

# A server refuses writes before its state exceeds the limit of memory. A limit of processor time
# would delay heartbeats.
resources:
  requests: {cpu: 250m, memory: 1Gi}
  limits: {memory: 1Gi}

storage:
  size: 8Gi
  # The default is the default class.
  className: ""

# `required` puts each server on another node. `preferred` permits fewer nodes, as for a trial.
spread: preferred

# Whether an empty cluster gets the standard plugins, with their mounts.
standardPlugins: true

# Whether a job checks each upgrade and rollback. It refuses invalid settings, fewer pods than voters,
# and any change while a server is down.
updateCheck: true

# Whether that check permits a change that locks out connected clients, as after a leak of their CA.
lockOutClients: false

# Whether Kubernetes refuses `kubectl scale` below `replicas`. This needs Kubernetes 1.30, and the
# permission to create a ValidatingAdmissionPolicy.
scaleCheck: false

# The feature level above which the cluster does not rise; 0 for no limit. Set it to the present level
# with a new image, so that you can roll back. Set it to 0 to finalise the upgrade.
featureLevelMax: 0

# Whether the servers note their cluster in a ConfigMap, for which they get a Role. After the loss of
# all volumes, they then wait for you, also without backups.
history: true

# Without an issuer or Secrets, Helm creates the certificates. That does not work with
# `helm template` or Argo CD, which would create another authority each time.
tls:
  certManager:
    enabled: false
    # An issuer that only this cluster uses, and that sets `ca.crt`, such as {name: x, kind: Issuer}.
    # Without one, the chart creates an authority.
    issuerRef: {}
    duration: 2160h
    # The servers warn in the last 30 days.
    renewBefore: 960h
  # The names of existing Secrets with `ca.crt`, `tls.crt` and `tls.key`.
  serverSecret: ""
  clientSecret: ""
  # For `kubectl exec` and the chart's jobs. With those two Secrets and without this one, they are
  # ordinary clients.
  operatorSecret: ""

# Each server writes backups if one of `claim` and `url` is set.
backups:
  # An existing claim that all pods can mount, at /backups.
  claim: ""
  # s3://BUCKET/DIRECTORY
  url: ""
  # A Secret with variables such as AWS_ACCESS_KEY_ID.
  secret: ""
  everyMinutes: 60
  keep: 24

# The id of a cluster to give up. Its servers then create a new one, from `restore` or else from the
# most recent data that they or its backups have.
replace: ""
# What that new cluster may do without: addresses of servers, `backups`, `note` or `later-clusters`, as
# the log of a pod names them. It counts only for the cluster with this id.
acceptLoss:
  cluster: ""
  of: []
# A new cluster grants no lock until the leases of the former one have ended. Set the longest session
# timeout of your clients, such as 30s. The default is the longest that the cluster accepts, 300s.
formerSessionTimeout: ""
# Any new word lets one empty cluster begin where another one has served.
beginEmpty: ""

# The state with which a new cluster begins. It has no effect while the servers have a cluster, and
# acts only once.
restore:
  # A backup, or the directory of one cluster's backups, such as /backups/CLUSTER.
  from: ""
  # The moment, such as 2026-12-24T18:00:00Z. The default is the last transaction.
  toTime: ""
  # The name of a history, if the backups have several. The log of a pod lists them.
  history: ""
  acceptLoss: false
  # Any new word lets the same backup act once more.
  again: ""

# The HTTP API and the dashboard, with TLS on the port of clients.
http:
  enabled: true

zookeeper:
  enabled: false
  # With TLS, clients use port 2281 and a certificate. Without it, any pod can connect to port 2181.
  tls: true

monitoring:
  # These two need the Prometheus Operator.
  podMonitor: false
  rules: false
  # A ConfigMap for Grafana's sidecar.
  board: false
  # Labels by which Prometheus selects the objects.
  labels: {}

# Further keys of server.toml, such as {audit.directory: /backups/audit}. They can be nested.
settings: {}

# Further volumes of the servers, such as one with the certificate of an outside authority.
extraVolumes: []
extraVolumeMounts: []

service:
  type: ClusterIP
  annotations: {}

# Lets only servers reach the port for peers. `clients` and `monitors` are lists like `from` in a
# NetworkPolicy. An empty one admits everybody.
networkPolicy:
  enabled: false
  clients: []
  monitors: []

clusterDomain: cluster.local
# Use "[::]" if the pods have IPv6 addresses.
listenAddress: 0.0.0.0

serviceAccount:
  annotations: {}

# Set the three ids to null on OpenShift, which chooses them.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

env: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
# With `spread: required`, the chart adds its own podAntiAffinity.
affinity: {}
priorityClassName: ""
