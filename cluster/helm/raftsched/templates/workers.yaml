{{- $workers := .Values.workers }}
{{- $labels := include "raftsched.labels" (list . "worker") }}
{{- if $workers.args }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "raftsched.name" . }}-workers
  labels: {{- $labels | nindent 4 }}
spec:
  replicas: {{ $workers.replicas }}
  # Workers have no port to probe. A worker that cannot start exits within this time, which stops the rollout.
  minReadySeconds: 10
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{ toJson $workers.podAnnotations }}
    spec:
      {{- include "raftsched.pod" (list . $workers) | nindent 6 }}
      terminationGracePeriodSeconds: {{ $workers.terminationGracePeriodSeconds }}
      affinity: {{ toJson $workers.affinity }}
      containers:
        - name: worker
          image: {{ $workers.image | default (include "raftsched.image" .) | quote }}
          {{- include "raftsched.container" . | nindent 10 }}
          args: {{ concat (list "worker" "--log-format=json") $workers.args | toJson }}
          env:
            {{- include "raftsched.env" (list (include "raftsched.callerEnv" (list . "worker.token")) $workers.env) | indent 12 }}
          envFrom: {{ toJson $workers.envFrom }}
          resources: {{ toJson $workers.resources }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- include "raftsched.mounts" . | nindent 12 }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- include "raftsched.volumes" (list . (list "worker.token") (list "ca.crt")) | nindent 8 }}
{{- end }}
