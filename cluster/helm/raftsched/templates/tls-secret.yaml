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
{{- with (lookup "v1" "Secret" .Release.Namespace $secret).data }}
data: {{ toJson . }}
{{- else }}
{{- $name := include "raftsched.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $nodes := printf "*.%s" (include "raftsched.nodeDomain" .) }}
{{- /* The loopback names are for `kubectl port-forward`. The CA's key is not stored, so it can sign nothing else. */}}
{{- $hosts := list $nodes $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) "localhost" }}
{{- $ca := genCA (printf "%s CA" $name) 3650 }}
{{- $certificate := genSignedCert $name (list "127.0.0.1" "::1") $hosts 3650 $ca }}
data:
  ca.crt: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
