{{- /* A rollback runs the job of its target, so an installation renders it too. The program of 0.1.0 has no such check. */}}
{{- if and (include "folkmoot.isOn" .Values.updateCheck) (ne .Values.image.tag "0.1.0") }}
{{- $name := include "folkmoot.name" . }}
{{- $labels := merge (dict "app.kubernetes.io/component" "check") (include "folkmoot.labels" . | fromYaml) .Values.podLabels }}
{{- $endpoints := list }}
{{- /* The servers that are up can be those that the change would remove. */}}
{{- range untilStep 1 8 1 }}
{{- $endpoints = append $endpoints (printf "%s-%d.%s:7201" $name . (include "folkmoot.podDomain" $)) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  # `kubectl apply` cannot change a job.
  name: {{ trunc 48 $name | trimSuffix "-" }}-check-{{ toJson (list $name .Chart.Version .Values) | sha256sum | trunc 8 }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{ toJson $labels }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # For an image that cannot be pulled.
  activeDeadlineSeconds: 240
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      labels: {{ toJson $labels }}
      # The ConfigMap still has the present configuration.
      annotations: {{ merge (dict "server.toml" (include "folkmoot.serverToml" .)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "folkmoot.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "folkmoot.container" . | nindent 10 }}
          args:
            - cluster
            - upgrade-check
            - --present=/etc/folkmoot/present/server.toml
            {{- if .Values.lockOutClients }}
            - --lock-out-clients
            {{- end }}
            {{- include "folkmoot.configArguments" . | nindent 12 }}
          env:
            - {name: POD, value: {{ $name }}-1}
            - {name: FOLKMOOT_ENDPOINTS, value: {{ join "," $endpoints | quote }}}
            {{- include "folkmoot.clientVariables" . | nindent 12 }}
            {{- include "folkmoot.historyVariables" . | nindent 12 }}
            {{- with .Values.tls.operatorSecret }}
            - {name: FOLKMOOT_OPERATOR_SECRET, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: config, mountPath: /etc/folkmoot/config}
            - {name: present, mountPath: /etc/folkmoot/present}
            - {name: client, mountPath: /etc/folkmoot/client}
            - {name: operator, mountPath: /etc/folkmoot/operator}
            - {name: history, mountPath: /etc/folkmoot/history}
      volumes:
        - name: config
          downwardAPI: {items: [{path: server.toml, fieldRef: {fieldPath: "metadata.annotations['server.toml']"}}]}
        - {name: client, secret: {secretName: {{ include "folkmoot.clientSecret" . | quote }}, optional: true}}
        {{- /* Argo CD runs the check before the first sync, which can create this Secret. The check itself demands it. */}}
        {{- $operator := include "folkmoot.operatorVolume" . | fromYaml }}
        {{- if $operator.secret }}
        {{- $_ := set $operator.secret "optional" true }}
        {{- end }}
        - {{ toJson $operator }}
        - {name: present, configMap: {name: {{ $name }}, optional: true}}
        - {name: history, configMap: {name: {{ $name }}-history, optional: true}}
{{- end }}
