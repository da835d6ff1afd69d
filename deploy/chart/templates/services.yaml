{{- $selector := include "folkmoot.selector" . | fromYaml | toJson }}
# A client's first connection. It then learns the names of the pods.
apiVersion: v1
kind: Service
metadata:
  {{- include "folkmoot.metadata" (list . "") | nindent 2 }}
spec:
  selector: {{ $selector }}
  ports:
    - {name: clients, port: 7201, protocol: UDP}
    - {name: clients-tcp, port: 7201, protocol: TCP}
    {{- if .Values.zookeeper.enabled }}
    - {name: zookeeper, port: {{ ternary 2281 2181 .Values.zookeeper.tls }}, protocol: TCP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "folkmoot.metadata" (list . "-pods") | nindent 2 }}
spec:
  clusterIP: None
  # The servers must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: peers, port: 7101, protocol: UDP}
    - {name: peers-tcp, port: 7101, protocol: TCP}
    - {name: clients, port: 7201, protocol: UDP}
    - {name: clients-tcp, port: 7201, protocol: TCP}
