{{- $name := include "raftsched.name" . }}
# Gives each node a DNS name, even before it is ready: nodes must reach each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "raftsched.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7100, targetPort: grpc}
    - {name: peer, port: 17100, targetPort: peer}
    - {name: metrics, port: 8100, targetPort: http}
---
# One address that leads to any ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
spec:
  selector: {{- include "raftsched.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7100, targetPort: grpc}
    - {name: http, port: 8100, targetPort: http}
