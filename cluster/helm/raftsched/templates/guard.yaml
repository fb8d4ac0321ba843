{{- $name := include "raftsched.name" . }}
{{- $hashes := dict }}
{{- if not .Values.existingSecret }}
{{- range $key, $value := include "raftsched.generatedSecrets" . | fromJson }}
{{- $_ := set $hashes $key (b64dec $value | sha256sum) }}
{{- end }}
{{- end }}
{{- $host := printf "%s-%%d.%s" $name (include "raftsched.nodeDomain" .) }}
{{- $target := dict "release" .Release.Name "replicas" .Values.nodes.replicas "podTemplate" (include "raftsched.nodeChecksum" .) "host" $host "secrets" $hashes }}
{{- if .Values.guard.enabled }}
# A rollback renders no templates, but it runs the hooks that were stored with its target revision.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-guard
  {{- include "raftsched.hookMetadata" (list . "guard" "pre-upgrade,pre-rollback") | nindent 2 }}
spec:
  {{- include "raftsched.jobPod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: guard
      {{- include "raftsched.adminContainer" . | nindent 6 }}
      command: {{ list "python" "-c" (.Files.Get "files/guard.py") | toJson }}
      args: [{{ toJson $target | quote }}]
      volumeMounts:
        - {name: release, mountPath: /etc/raftsched/release, readOnly: true}
        {{- include "raftsched.mounts" . | nindent 8 }}
  # All volumes are optional, because the target revision may be the one that creates their objects.
  volumes:
    - {name: release, configMap: {name: {{ $name }}-release, optional: true}}
    {{- range include "raftsched.volumes" (list . (keys $hashes | sortAlpha | default (list "admin.token")) (list "ca.crt")) | fromYamlArray }}
    {{- $_ := set .secret "optional" true }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
