{{- $name := include "raftsched.name" . }}
# Gives each node its name. Nodes must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7100, targetPort: grpc}
    - {name: peer, port: 17100, targetPort: peer}
---
# Leads to any ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
spec:
  selector: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
  ports:
    - {name: grpc, port: 7100, targetPort: grpc}
    - {name: http, port: 8100, targetPort: http}
