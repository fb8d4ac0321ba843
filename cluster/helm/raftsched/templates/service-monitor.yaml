{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "raftsched.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- include "raftsched.labels" (list . "node" .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "raftsched.selector" (list . "node") | nindent 6 }}
  endpoints:
    # Only the headless Service has this port, so each node is scraped once.
    - port: metrics
      path: /metrics
      # The Operator labels each target with its Kubernetes namespace, which would hide the namespace of the jobs.
      honorLabels: true
      interval: {{ .Values.serviceMonitor.interval | quote }}
      authorization:
        credentials: {name: {{ include "raftsched.secret" . | quote }}, key: viewer.token}
      {{- with include "raftsched.tlsSecret" . }}
      scheme: https
      tlsConfig:
        # Prometheus connects to IP addresses. All nodes share one certificate, so any node's name verifies it.
        serverName: {{ $name }}-1.{{ include "raftsched.nodeDomain" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      # The alert rules need a job for each cluster that begins with "raftsched", and instances that survive restarts.
      relabelings:
        - {action: replace, targetLabel: job, replacement: raftsched/{{ .Release.Namespace }}/{{ .Release.Name }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
