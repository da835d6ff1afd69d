replicas: 5
image: {repository: images.example/folkmoot, tag: stable, pullPolicy: Always, pullSecrets: [{name: pull}]}
resources:
  requests: {cpu: "1", memory: 4Gi}
  limits: {memory: 4Gi}
storage: {size: 32Gi, className: fast}
spread: required
standardPlugins: false
tls:
  certManager: {enabled: true, duration: 1440h, renewBefore: 720h}
backups: {url: "s3://backups/locks", secret: s3-keys, everyMinutes: 15, keep: 96}
zookeeper: {enabled: true, tls: true}
monitoring: {podMonitor: true, rules: true, board: true, labels: {release: prometheus}}
settings: {audit.directory: "s3://audit/locks", memory.state_bytes_max: 2GiB, monitor.names: true}
clusterDomain: east.example
listenAddress: "[::]"
serviceAccount: {annotations: {example.org/role: backups}}
podSecurityContext: {runAsUser: null, runAsGroup: null, fsGroup: null}
env: [{name: FOLKMOOT_LOG_FORMAT, value: json}]
podAnnotations: {example.org/team: infra}
podLabels: {tier: core}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
priorityClassName: critical
