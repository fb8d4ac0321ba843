{{- $workers := .Values.workers }}
{{- $args := without ($workers.args | default list) "--reload" }}
{{- $command := $workers.schedules.command }}
{{- if and (not $command) (not (include "raftsched.isBuiltInWorker" .)) (include "raftsched.isPythonWorker" .) }}
{{- if or $workers.command $args }}
{{- $command = concat ($workers.command | default (list "raftsched" "worker")) $args (list "--register-schedules") }}
{{- end }}
{{- end }}
{{- if and $command $workers.schedules.register }}
# Registers the schedules of the workers' tasks. It is a hook, so that its failure fails the release. The first
# container creates a short-lived editor token, so that the application's code never sees the admin token.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "raftsched.name" . }}-schedules
  {{- include "raftsched.hookMetadata" (list . "schedules" "post-install,post-upgrade,post-rollback") | nindent 2 }}
spec:
  {{- include "raftsched.pod" (list . "worker" $workers) | nindent 2 }}
  affinity: {{ pick ($workers.affinity | default dict) "nodeAffinity" | toJson }}
  restartPolicy: Never
  initContainers:
    {{- range $workers.initContainers }}
    - {{ toJson . }}
    {{- end }}
    - name: editor-token
      {{- include "raftsched.adminContainer" . | nindent 6 }}
      command: [sh, -ec, 'raftsched token create "$@" > /etc/raftsched/editor/editor.token', sh]
      args:
        - chart-schedules
        - --role=editor
        {{- include "raftsched.workerScope" . | indent 8 }}
        - --expires-in=30m
        - --replace
        - --timeout=10m
      volumeMounts:
        - {name: secrets, mountPath: /etc/raftsched/editor}
        {{- include "raftsched.mounts" . | replace "name: secrets" "name: admin-token" | nindent 8 }}
  containers:
    - name: schedules
      {{- include "raftsched.workerContainer" . | nindent 6 }}
      command: {{ toJson $command }}
      env:
        {{- $env := omit ($workers.env | default dict) "RAFTSCHED_TOKEN" "RAFTSCHED_TOKEN_FILE" }}
        {{- include "raftsched.env" (list (include "raftsched.callerEnv" (list . "editor.token")) $env) | indent 8 }}
      volumeMounts:
        - {name: tmp, mountPath: /tmp}
        {{- include "raftsched.mounts" . | nindent 8 }}
        {{- range $workers.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
  volumes:
    - {name: tmp, emptyDir: {}}
    # As in the workers' pods, the volume `secrets` has the token of the application.
    - {name: secrets, emptyDir: {medium: Memory}}
    {{- include "raftsched.volumes" (list . (list "admin.token") (list "ca.crt")) | replace "name: secrets" "name: admin-token" | nindent 4 }}
    {{- range $workers.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
