{{- /* The founder of the cluster installs them too. With this job, `helm install` waits for them. */}}
{{- if and .Values.standardPlugins .Release.IsInstall }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "folkmoot.metadata" (list . "-plugins") | nindent 2 }}
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    metadata:
      labels: {{ merge (include "folkmoot.labels" . | fromYaml) .Values.podLabels | toJson }}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "folkmoot.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: plugins
          {{- include "folkmoot.container" . | nindent 10 }}
          args: [plugin, install, --standard, --timeout=120]
          env:
            - {name: FOLKMOOT_ENDPOINTS, value: "{{ include "folkmoot.name" . }}.{{ include "folkmoot.domain" . }}:7201"}
            {{- include "folkmoot.clientVariables" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: client, mountPath: /etc/folkmoot/client}
            - {name: operator, mountPath: /etc/folkmoot/operator}
      volumes:
        - {name: client, secret: {secretName: {{ include "folkmoot.clientSecret" . | quote }}}}
        - {{ include "folkmoot.operatorVolume" . | fromYaml | toJson }}
{{- end }}
