tls:
  certManager: {enabled: true, issuerRef: {name: vault, kind: ClusterIssuer}}
