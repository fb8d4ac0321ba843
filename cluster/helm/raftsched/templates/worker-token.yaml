{{- $labels := include "raftsched.labels" (list . "worker-token") }}
# Grants the role `worker` to the workers' token, so that no worker pod needs the admin token. This Job is not a Helm
# hook: `helm --wait` would run a hook only after the workers are ready, and they cannot start without the grant.
# The Job runs at every upgrade. It fails if the token has been revoked, since it never passes --reinstate.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "raftsched.name" . }}-worker-token-{{ toJson (list .Values .Chart.Version .Release.Revision) | sha256sum | trunc 8 }}
  labels: {{- $labels | nindent 4 }}
spec:
  backoffLimit: 30
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "raftsched.pod" (list . .Values.nodes) | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: token
          image: {{ include "raftsched.image" . | quote }}
          {{- include "raftsched.container" . | nindent 10 }}
          args:
            - token
            - create
            - workers
            - --role=worker
            {{- range .Values.workers.token.queues }}
            - {{ printf "--queue=%s" . | quote }}
            {{- end }}
            {{- with .Values.workers.token.namespace }}
            - {{ printf "--namespace=%s" . | quote }}
            {{- end }}
            - --from-file=/etc/raftsched/secrets/worker.token
            - --replace
            - --timeout=1m
          env:
            {{- include "raftsched.env" (list (include "raftsched.callerEnv" (list . "admin.token")) dict) | indent 12 }}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          volumeMounts: {{- include "raftsched.mounts" . | nindent 12 }}
      volumes: {{- include "raftsched.volumes" (list . (list "admin.token" "worker.token") (list "ca.crt")) | nindent 8 }}
