{{- $name := include "folkmoot.name" . }}
{{- $host := printf "$(POD).%s" (include "folkmoot.podDomain" .) }}
{{- $selector := include "folkmoot.selector" . | fromYaml | toJson }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "folkmoot.metadata" (list . "") | nindent 2 }}
spec:
  serviceName: {{ $name }}-pods
  replicas: {{ int .Values.replicas }}
  ordinals: {start: 1}
  # No server is ready without the others.
  podManagementPolicy: Parallel
  # Clients learn the address of a restarted server before the next one stops.
  minReadySeconds: 5
  selector: {matchLabels: {{ $selector }}}
  template:
    metadata:
      labels: {{ merge (fromJson $selector) .Values.podLabels | toJson }}
      annotations: {{ merge (dict "checksum/config" (include "folkmoot.config" . | sha256sum)) .Values.podAnnotations | toJson }}
    spec:
      {{- include "folkmoot.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- $affinity := deepCopy (.Values.affinity | default dict) }}
      {{- if eq .Values.spread "required" }}
      {{- $anti := $affinity.podAntiAffinity | default dict }}
      {{- $apart := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromJson $selector)) }}
      {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
      {{- $_ := set $anti $required (append (get $anti $required | default list) $apart) }}
      {{- $_ := set $affinity "podAntiAffinity" $anti }}
      {{- end }}
      {{- with $affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: {matchLabels: {{ $selector }}}
        {{- end }}
      containers:
        - name: server
          {{- include "folkmoot.container" . | nindent 10 }}
          args:
            - server
            {{- include "folkmoot.configArguments" . | nindent 12 }}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            # For `kubectl exec POD -- folkmoot`.
            - {name: FOLKMOOT_ENDPOINTS, value: "{{ $host }}:7201"}
            {{- include "folkmoot.clientVariables" . | nindent 12 }}
            {{- include "folkmoot.historyVariables" . | nindent 12 }}
            {{- if .Values.standardPlugins }}
            - {name: FOLKMOOT_STANDARD_PLUGINS, value: "true"}
            {{- end }}
            {{- with int .Values.featureLevelMax }}
            - {name: FOLKMOOT_FEATURE_LEVEL_MAX, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.backups.secret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          ports:
            - {name: peers, containerPort: 7101, protocol: UDP}
            - {name: peers-tcp, containerPort: 7101, protocol: TCP}
            - {name: clients, containerPort: 7201, protocol: UDP}
            - {name: clients-tcp, containerPort: 7201, protocol: TCP}
            - {name: monitor, containerPort: 7301, protocol: TCP}
          resources: {{ toJson .Values.resources }}
          # The monitor opens once the server has a cluster. A restart would not shorten that wait.
          startupProbe:
            httpGet: {path: /livez, port: monitor}
            periodSeconds: 2
            failureThreshold: 43200
          livenessProbe:
            httpGet: {path: /livez, port: monitor}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: monitor}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/folkmoot}
            - {name: config, mountPath: /etc/folkmoot/config}
            - {name: server, mountPath: /etc/folkmoot/server}
            - {name: client, mountPath: /etc/folkmoot/client}
            - {name: operator, mountPath: /etc/folkmoot/operator}
            {{- if include "folkmoot.isOn" .Values.history }}
            - {name: history, mountPath: /etc/folkmoot/history}
            {{- end }}
            {{- if .Values.backups.claim }}
            - {name: backups, mountPath: /backups}
            {{- end }}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: server, secret: {secretName: {{ include "folkmoot.serverSecret" . | quote }}}}
        - {name: client, secret: {secretName: {{ include "folkmoot.clientSecret" . | quote }}}}
        - {{ include "folkmoot.operatorVolume" . | fromYaml | toJson }}
        {{- if include "folkmoot.isOn" .Values.history }}
        - name: history
          projected:
            sources:
              - configMap: {name: {{ $name }}-history, optional: true}
              - configMap: {name: kube-root-ca.crt}
              - serviceAccountToken: {path: token}
        {{- end }}
        {{- with .Values.backups.claim }}
        - {name: backups, persistentVolumeClaim: {claimName: {{ quote . }}}}
        {{- end }}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "folkmoot.metadata" (list . "") | nindent 2 }}
  annotations: {{ toJson .Values.serviceAccount.annotations }}
{{- if gt (int .Values.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "folkmoot.metadata" (list . "") | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $selector }}}
{{- end }}
