{{- if .Values.workers.autoscaling.enabled }}
{{- $name := include "raftsched.name" . }}
{{- $scaling := .Values.workers.autoscaling }}
{{- $query := list }}
{{- range $scaling.queues }}
{{- $query = append $query (printf "queues=%s" (urlquery .)) }}
{{- else }}
{{- fail "workers.autoscaling.queues: list the queues that the workers serve" }}
{{- end }}
{{- $min := int $scaling.minReplicas }}
{{- $max := int $scaling.maxReplicas }}
{{- if gt $min $max }}
{{- fail "workers.autoscaling.minReplicas: must not exceed maxReplicas" }}
{{- end }}
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: {{ $name }}-workers
  labels: {{- include "raftsched.labels" (list . "worker") | nindent 4 }}
spec:
  secretTargetRef:
    - {parameter: token, name: {{ include "raftsched.secret" . | quote }}, key: viewer.token}
    {{- with include "raftsched.tlsSecret" . }}
    - {parameter: ca, name: {{ quote . }}, key: ca.crt}
    # From 2.18 on, KEDA uses the CA only in the mode `tls`, which needs a key pair. The nodes never ask KEDA for it.
    - {parameter: cert, name: {{ quote . }}, key: tls.crt}
    - {parameter: key, name: {{ quote . }}, key: tls.key}
    {{- end }}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: {{ $name }}-workers
  labels: {{- include "raftsched.labels" (list . "worker") | nindent 4 }}
spec:
  scaleTargetRef: {name: {{ $name }}-workers}
  minReplicaCount: {{ $min }}
  maxReplicaCount: {{ $max }}
  triggers:
    - type: metrics-api
      metricType: AverageValue
      authenticationRef: {name: {{ $name }}-workers}
      metadata:
        url: {{ ternary "http" "https" (empty (include "raftsched.tlsSecret" .)) }}://{{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:8100/api/demand?{{ join "&" $query }}
        valueLocation: demand
        targetValue: {{ required "workers.autoscaling.target: give the number of handlers that one pod runs at once" $scaling.target | int | quote }}
        authMode: bearer
        {{- if include "raftsched.tlsSecret" . }}
        # KEDA prefers this key from 2.18 on. Earlier releases ignore it, and would refuse two modes in `authMode`.
        authModes: bearer,tls
        {{- end }}
{{- end }}
