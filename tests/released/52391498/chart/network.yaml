spread: required
tls:
  certManager: {enabled: true}
zookeeper: {enabled: true}
extraVolumes: [{name: outside, configMap: {name: outside-ca}}]
extraVolumeMounts: [{name: outside, mountPath: /outside, readOnly: true}]
service: {type: LoadBalancer, annotations: {example.org/internal: "true"}}
networkPolicy:
  enabled: true
  clients: [{namespaceSelector: {matchLabels: {team: pay}}}]
  monitors: [{podSelector: {matchLabels: {app: prometheus}}}]
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: In, values: [ssd]}]}]
