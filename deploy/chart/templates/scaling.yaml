{{- if .Values.scaleCheck }}
{{- $name := include "folkmoot.name" . }}
{{- /* These objects have no namespace. A namespace has no dot, so two releases cannot get the same name. */}}
{{- $policy := printf "%s.%s" $name .Release.Namespace }}
# `kubectl scale` and autoscalers run no check job. Helm does not use this subresource.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels:
    {{- include "folkmoot.labels" . | nindent 4 }}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}}
    resourceRules:
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets/scale], resourceNames: [{{ quote $name }}]}
  validations:
    # Kubernetes omits a count of 0.
    - expression: has(object.spec) && has(object.spec.replicas) && object.spec.replicas >= {{ int .Values.replicas }}
      message: >-
        stopped servers still count towards the majority: remove them with `folkmoot cluster remove`, and lower `replicas` with Helm
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels:
    {{- include "folkmoot.labels" . | nindent 4 }}
spec: {policyName: {{ $policy }}, validationActions: [Deny]}
{{- end }}
