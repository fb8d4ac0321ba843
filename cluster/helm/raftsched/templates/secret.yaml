{{- if not .Values.existingSecret }}
{{- $name := include "raftsched.name" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
  annotations:
    # Keep the Secret after an uninstall, because the volumes remain and contain the hash of the workers' token.
    helm.sh/resource-policy: keep
    raftsched/worker-role: {{ include "raftsched.workerRole" . }}
type: Opaque
data: {{ include "raftsched.generatedSecrets" . }}
{{- end }}
