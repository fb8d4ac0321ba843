{{- if .Values.backup.enabled }}
{{- $name := include "raftsched.name" . }}
{{- $backup := .Values.backup }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "raftsched.labels" (list . "backup") | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | quote }}
  timeZone: {{ $backup.timeZone | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # Without a deadline, a pod that never starts would block all later backups.
      activeDeadlineSeconds: 21600
      template:
        metadata: {{- include "raftsched.podMetadata" (list . "backup" .Values.jobs) | nindent 10 }}
        spec:
          {{- include "raftsched.jobPod" . | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "raftsched.adminContainer" . | nindent 14 }}
              command: {{ list "sh" "-ec" (.Files.Get "files/backup.sh") "sh" | toJson }}
              args: [/var/lib/backups, {{ quote $name }}, {{ $backup.keep | int | quote }}]
              volumeMounts:
                - {name: backups, mountPath: /var/lib/backups}
                {{- include "raftsched.mounts" . | nindent 16 }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ required "backup.existingClaim: name the PersistentVolumeClaim for the backups" $backup.existingClaim | quote }}
            {{- include "raftsched.volumes" (list . (list "admin.token") (list "ca.crt")) | nindent 12 }}
{{- end }}
