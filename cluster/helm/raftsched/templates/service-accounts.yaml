{{- range $component, $values := dict "node" .Values.nodes "worker" .Values.workers }}
{{- if $values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "raftsched.serviceAccount" (list $ $component $values) | quote }}
  labels: {{- include "raftsched.labels" (list $ $component) | nindent 4 }}
  annotations: {{ include "raftsched.texts" $values.serviceAccount.annotations }}
{{- end }}
{{- end }}
