{{/* The name of the stateful set, and of the Service for clients. It leaves room for suffixes. */}}
{{- define "folkmoot.name" -}}
{{- ternary .Release.Name (printf "%s-folkmoot" .Release.Name) (contains "folkmoot" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "folkmoot.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The domain in which each pod has its name. */}}
{{- define "folkmoot.podDomain" -}}
{{ include "folkmoot.name" . }}-pods.{{ include "folkmoot.domain" . }}
{{- end }}

{{- define "folkmoot.selector" -}}
app.kubernetes.io/name: folkmoot
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: server
{{- end }}

{{- define "folkmoot.labels" -}}
app.kubernetes.io/name: folkmoot
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The name, namespace and labels of an object. The argument is a list: the context, and a suffix. */}}
{{- define "folkmoot.metadata" -}}
{{- $ := first . -}}
name: {{ include "folkmoot.name" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "folkmoot.labels" $ | nindent 2 }}
{{- end }}

{{- define "folkmoot.serverSecret" -}}
{{ .Values.tls.serverSecret | default (printf "%s-server" (include "folkmoot.name" .)) }}
{{- end }}

{{- define "folkmoot.clientSecret" -}}
{{ .Values.tls.clientSecret | default (printf "%s-client" (include "folkmoot.name" .)) }}
{{- end }}

{{/* An installation with its own Secrets may have none for the operator, and an earlier release has none yet. */}}
{{- define "folkmoot.operatorVolume" -}}
name: operator
{{- if or .Values.tls.operatorSecret (not .Values.tls.clientSecret) }}
secret:
  secretName: {{ .Values.tls.operatorSecret | default (print (include "folkmoot.name" .) "-operator") | quote }}
  optional: {{ not .Values.tls.operatorSecret }}
{{- else }}
emptyDir: {}
{{- end }}
{{- end }}

{{/* A value that `--reuse-values` from an earlier release lacks counts as true. */}}
{{- define "folkmoot.isOn" -}}
{{ if ne (toString .) "false" }}true{{ end }}
{{- end }}

{{- define "folkmoot.historyVariables" -}}
{{- if include "folkmoot.isOn" .Values.history -}}
- {name: FOLKMOOT_HISTORY, value: /etc/folkmoot/history}
- name: FOLKMOOT_HISTORY_URL
  value: https://kubernetes.default.svc/api/v1/namespaces/{{ .Release.Namespace }}/configmaps/{{ include "folkmoot.name" . }}-history
{{- end }}
{{- end }}

{{/* The arguments that name the configuration of the server in the pod $(POD). */}}
{{- define "folkmoot.configArguments" -}}
{{- $host := printf "$(POD).%s" (include "folkmoot.podDomain" .) -}}
- --config=/etc/folkmoot/config/server.toml
- --set=peer.advertise={{ $host }}:7101
- --set=client.advertise={{ $host }}:7201
{{- range $key, $value := .Values.settings }}
- {{ printf "--set=%s=%s" $key (ternary (toString $value) (include "folkmoot.toml" $value) (kindIs "string" $value)) | quote }}
{{- end }}
{{- end }}

{{/* The names in the servers' certificate: their role, each id that a pod can get, and hosts for HTTP. */}}
{{- define "folkmoot.serverNames" -}}
- server.folkmoot.internal
{{- range untilStep 1 65 1 }}
- server-{{ . }}.folkmoot.internal
{{- end }}
- localhost
- {{ include "folkmoot.name" . }}
- {{ include "folkmoot.name" . }}.{{ .Release.Namespace }}.svc
- {{ include "folkmoot.name" . }}.{{ include "folkmoot.domain" . }}
- "*.{{ include "folkmoot.podDomain" . }}"
{{- end }}

{{/* The part of a pod that the servers and the jobs share. */}}
{{- define "folkmoot.pod" -}}
automountServiceAccountToken: false
# A Service called folkmoot would set variables that the program reads.
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
{{- $secrets := list }}
{{- range .Values.image.pullSecrets }}
{{- $secrets = append $secrets (ternary . (dict "name" (toString .)) (kindIs "map" .)) }}
{{- end }}
imagePullSecrets: {{ toJson $secrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{- define "folkmoot.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{- define "folkmoot.clientVariables" -}}
- {name: FOLKMOOT_CA, value: /etc/folkmoot/client/ca.crt}
- {name: FOLKMOOT_CERTIFICATE, value: /etc/folkmoot/client/tls.crt}
- {name: FOLKMOOT_KEY, value: /etc/folkmoot/client/tls.key}
- {name: FOLKMOOT_OPERATOR, value: /etc/folkmoot/operator}
{{- end }}

{{/* The part of server.toml whose change restarts the servers. */}}
{{- define "folkmoot.config" -}}
{{- $listen := .Values.listenAddress -}}
data = "/var/lib/folkmoot/data"
bootstrap = "/var/lib/folkmoot/bootstrap.json"
peer.listen = "{{ $listen }}:7101"
client.listen = "{{ $listen }}:7201"
monitor.listen = "{{ $listen }}:7301"
tls = { ca = "/etc/folkmoot/server/ca.crt", certificate = "/etc/folkmoot/server/tls.crt", key = "/etc/folkmoot/server/tls.key" }
{{- if .Values.http.enabled }}
http.tls.listen = "{{ $listen }}:7201"
{{- end }}
{{- if and .Values.zookeeper.enabled .Values.zookeeper.tls }}
zookeeper.tls = { listen = "{{ $listen }}:2281", ca = "/etc/folkmoot/server/ca.crt", certificate = "/etc/folkmoot/server/tls.crt", key = "/etc/folkmoot/server/tls.key" }
{{- else if .Values.zookeeper.enabled }}
zookeeper = { listen = "{{ $listen }}:2181", insecure = true }
{{- end }}
{{- with .Values.backups }}
{{- if and .claim .url }}{{ fail "set only one of backups.claim and backups.url" }}{{ end }}
{{- if or .claim .url }}
backups = { directory = {{ .url | default "/backups" | toJson }}, every_minutes = {{ int .everyMinutes }}, keep = {{ int .keep }} }
{{- end }}
{{- end }}
{{- end }}

{{/* All of server.toml. */}}
{{- define "folkmoot.serverToml" -}}
{{ include "folkmoot.config" . }}

# A running server does not need this table, so its changes restart none.
[auto]
servers = [
{{- range untilStep 1 (add1 .Values.replicas | int) 1 }}
  "{{ include "folkmoot.name" $ }}-{{ . }}.{{ include "folkmoot.podDomain" $ }}:7101/7201",
{{- end }}
]
{{- with .Values.replace }}
replace = {{ toJson . }}
{{- end }}
{{- with (.Values.acceptLoss).cluster }}
accept_loss = { cluster = {{ toJson . }}, of = {{ $.Values.acceptLoss.of | default list | toJson }} }
{{- end }}
{{- with .Values.formerSessionTimeout }}
former_session_timeout = {{ toJson . }}
{{- end }}
{{- with .Values.beginEmpty }}
begin_empty = {{ toJson . }}
{{- end }}
{{- with .Values.restore.again }}
restore_again = {{ toJson . }}
{{- end }}
{{- with .Values.restore.from }}
restore.from = {{ toJson . }}
restore.accept_loss = {{ $.Values.restore.acceptLoss }}
{{- with $.Values.restore.toTime }}
restore.to_time = {{ toJson . }}
{{- end }}
{{- with $.Values.restore.history }}
restore.history = {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* A value in TOML. Only tables differ from JSON. */}}
{{- define "folkmoot.toml" -}}
{{- $parts := list }}
{{- if kindIs "map" . }}
{{- range $key, $value := . }}{{ $parts = append $parts (printf "%s=%s" (toJson $key) (include "folkmoot.toml" $value)) }}{{ end }}
{{- printf "{%s}" (join "," $parts) }}
{{- else if kindIs "slice" . }}
{{- range . }}{{ $parts = append $parts (include "folkmoot.toml" .) }}{{ end }}
{{- printf "[%s]" (join "," $parts) }}
{{- else }}
{{- toJson . }}
{{- end }}
{{- end }}
