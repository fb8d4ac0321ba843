{{- $workers := .Values.workers }}
{{- $args := $workers.args | default list }}
{{- $terminationSeconds := $workers.terminationGracePeriodSeconds }}
{{- with $workers.graceSeconds }}
{{- /* After its grace period, a worker still stops its handlers and releases their leases. */}}
{{- $terminationSeconds = max $terminationSeconds (add . 15) }}
{{- if include "raftsched.isPythonWorker" $ }}
{{- $args = append $args (printf "--grace=%ds" (int .)) }}
{{- end }}
{{- end }}
{{- if or $workers.args $workers.command }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raftsched.name" . }}-workers
  labels: {{- include "raftsched.labels" (list . "worker") | nindent 4 }}
spec:
  {{- if not $workers.autoscaling.enabled }}
  replicas: {{ include "raftsched.text" $workers.replicas }}
  {{- end }}
  # Workers have no port to probe. A worker that cannot start exits within this time, which stops the rollout.
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "raftsched.selector" (list . "worker") | nindent 6 }}
  template:
    metadata: {{- include "raftsched.podMetadata" (list . "worker" $workers) | nindent 6 }}
    spec:
      {{- include "raftsched.pod" (list . "worker" $workers) | nindent 6 }}
      {{- include "raftsched.zoneSpread" (list . "worker" $workers) | indent 6 }}
      terminationGracePeriodSeconds: {{ include "raftsched.text" $terminationSeconds }}
      affinity: {{ toJson $workers.affinity }}
      {{- with $workers.initContainers }}
      initContainers: {{ toJson . }}
      {{- end }}
      containers:
        - name: worker
          {{- include "raftsched.workerContainer" . | nindent 10 }}
          {{- with $workers.command }}
          command: {{ toJson . }}
          args: {{ toJson $args }}
          {{- else }}
          args: {{ concat (list "worker" "--log-format=json") $args | toJson }}
          {{- end }}
          env:
            {{- include "raftsched.env" (list (include "raftsched.callerEnv" (list . "worker.token")) $workers.env) | indent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- include "raftsched.mounts" . | nindent 12 }}
            {{- range $workers.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range $workers.sidecars }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- include "raftsched.volumes" (list . (list "worker.token") (list "ca.crt")) | nindent 8 }}
        {{- range $workers.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
