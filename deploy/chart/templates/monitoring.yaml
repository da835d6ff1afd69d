{{- $monitoring := .Values.monitoring }}
{{- $metadata := include "folkmoot.metadata" (list . "") | fromYaml }}
{{- $_ := merge $metadata.labels $monitoring.labels }}
{{- if $monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ toJson $metadata }}
spec:
  selector: {matchLabels: {{ include "folkmoot.selector" . | fromYaml | toJson }}}
  podMetricsEndpoints:
    - port: monitor
      interval: 15s
      # The rules follow a server by its instance, and a pod's address changes.
      relabelings: [{sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}]
{{- end }}
{{- if $monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ toJson $metadata }}
spec:
  {{- .Files.Get "files/rules.yml" | nindent 2 }}
{{- end }}
{{- if $monitoring.board }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "folkmoot.metadata" (list . "-board") | nindent 2 }}
    grafana_dashboard: "1"
data:
  folkmoot.json: {{ .Files.Get "files/grafana.json" | toJson }}
{{- end }}
