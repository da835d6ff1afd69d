featureLevelMax: 4
image:
  pullSecrets: [by-name, {name: as-object}]
podAnnotations: {example.org/team: pay}
settings:
  audit: {directory: /backups/audit}
  monitor.names: true
