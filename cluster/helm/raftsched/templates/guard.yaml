{{- $name := include "raftsched.name" . }}
{{- /* The data that this revision writes into Secrets, by the guard's volume. */}}
{{- $written := dict "secrets" dict "tls" dict }}
{{- if not .Values.existingSecret }}
{{- $_ := set $written "secrets" (include "raftsched.generatedSecrets" . | fromJson) }}
{{- end }}
{{- if eq (include "raftsched.generatedTlsName" .) (include "raftsched.tlsSecret" .) }}
{{- /* Only the nodes get the private key. Another key has another certificate. */}}
{{- $_ := set $written "tls" (omit (include "raftsched.generatedTls" . | fromJson) "tls.key") }}
{{- end }}
{{- $hashes := dict }}
{{- range $volume, $data := $written }}
{{- range $key, $value := $data }}
{{- $_ := set $hashes (printf "%s/%s" $volume $key) (b64dec $value | sha256sum) }}
{{- end }}
{{- end }}
{{- $host := printf "%s-%%d.%s" $name (include "raftsched.nodeDomain" .) }}
{{- $target := dict "release" .Release.Name "revision" .Release.Revision "replicas" .Values.nodes.replicas "podTemplate" (include "raftsched.nodeChecksum" .) "host" $host "secrets" $hashes }}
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
    {{- range include "raftsched.volumes" (list . (keys $written.secrets | sortAlpha | default (list "admin.token")) (keys $written.tls | sortAlpha | default (list "ca.crt"))) | fromYamlArray }}
    {{- $_ := set .secret "optional" true }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
