{{- $labels := include "raftsched.labels" (list . "worker-token") }}
{{- $hasViewer := or .Values.serviceMonitor.enabled .Values.workers.autoscaling.enabled }}
{{- $keys := list "admin.token" "worker.token" }}
# Grants a role to the workers' token, so that no worker pod needs the admin token. This Job is not a Helm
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
    metadata: {{- include "raftsched.podMetadata" (list . "worker-token" .Values.jobs) | nindent 6 }}
    spec:
      {{- include "raftsched.jobPod" . | nindent 6 }}
      restartPolicy: OnFailure
      containers:
        - name: token
          {{- include "raftsched.adminContainer" . | nindent 10 }}
          args:
            - token
            - create
            - workers
            - --role={{ include "raftsched.workerRole" . }}
            {{- include "raftsched.workerScope" . | indent 12 }}
            - --from-file=/etc/raftsched/secrets/worker.token
            - --replace
            - --timeout=1m
          volumeMounts: {{- include "raftsched.mounts" . | nindent 12 }}
        {{- if $hasViewer }}
        {{- $keys = append $keys "viewer.token" }}
        # The token of Prometheus and KEDA.
        - name: viewer-token
          {{- include "raftsched.adminContainer" . | nindent 10 }}
          args: [token, create, chart-viewer, --role=viewer, --from-file=/etc/raftsched/secrets/viewer.token, --replace, --timeout=1m]
          volumeMounts: {{- include "raftsched.mounts" . | nindent 12 }}
        {{- end }}
      volumes: {{- include "raftsched.volumes" (list . $keys (list "ca.crt")) | nindent 8 }}
