{{- $secret := include "raftsched.generatedTlsName" . }}
{{- if eq $secret (include "raftsched.tlsSecret" .) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
  # Keep the Secret after an uninstall, because callers outside the chart trust its CA.
  annotations: {helm.sh/resource-policy: keep}
type: Opaque
data: {{ include "raftsched.generatedTls" . }}
{{- end }}
