{{/* The prefix of all object names. It is truncated, so that the suffixes that controllers add still fit. */}}
{{- define "raftsched.name" -}}
{{- ternary .Release.Name (printf "%s-raftsched" .Release.Name) (contains "raftsched" .Release.Name) | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{- define "raftsched.secret" -}}
{{- .Values.existingSecret | default (include "raftsched.name" .) -}}
{{- end }}

{{- define "raftsched.image" -}}
{{- .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion -}}
{{- end }}

{{/* The labels of an object. Arguments: the root context and the component's name. */}}
{{- define "raftsched.labels" -}}
app.kubernetes.io/name: raftsched
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* Lists all nodes. Arguments: the root context, and a printf format that gets each node's id and address. */}}
{{- define "raftsched.eachNode" -}}
{{- $root := first . }}
{{- $name := include "raftsched.name" $root }}
{{- $all := list }}
{{- range $id := untilStep 1 (int (add1 $root.Values.nodes.replicas)) 1 }}
{{- $address := printf "%s-%d.%s-nodes.%s.svc.%s:7100" $name $id $name $root.Release.Namespace $root.Values.clusterDomain }}
{{- $all = append $all (printf (last $) $id $address) }}
{{- end }}
{{- join " " $all }}
{{- end }}

{{/* The environment of a command or worker, as a map. Arguments: the root context and the token's Secret key. */}}
{{- define "raftsched.callerEnv" -}}
RAFTSCHED_NODES: {{ include "raftsched.eachNode" (list (first .) "%[2]s") | quote }}
RAFTSCHED_TOKEN_FILE: /etc/raftsched/secrets/{{ last . }}
{{- if (first .).Values.tls.secretName }}
RAFTSCHED_TLS_AUTHORITY: /etc/raftsched/tls/ca.crt
{{- end }}
{{- end }}

{{/* A container's env list. Arguments: the chart's variables as YAML, and the user's map, which overrides them. */}}
{{- define "raftsched.env" -}}
{{- range $name, $value := mergeOverwrite (fromYaml (first .)) (last .) }}
{{- /* Helm reads numbers as floats, and would print a million as 1e+06. */}}
- {name: {{ $name | quote }}, value: {{ ternary (toJson $value) $value (kindIs "float64" $value) | quote }}}
{{- end }}
{{- end }}

{{/* A pod's volumes. Arguments: the root context, then the Secret keys and the TLS files that the pod may read. */}}
{{- define "raftsched.volumes" -}}
{{- $root := first . -}}
- name: secrets
  secret:
    secretName: {{ include "raftsched.secret" $root | quote }}
    defaultMode: 0440
    items:
      {{- range index . 1 }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- with $root.Values.tls.secretName }}
- name: tls
  secret:
    secretName: {{ . | quote }}
    defaultMode: 0440
    items:
      {{- range index $ 2 }}
      - {key: {{ . }}, path: {{ . }}}
      {{- end }}
{{- end }}
{{- end }}

{{- define "raftsched.mounts" -}}
- {name: secrets, mountPath: /etc/raftsched/secrets, readOnly: true}
{{- if .Values.tls.secretName }}
- {name: tls, mountPath: /etc/raftsched/tls, readOnly: true}
{{- end }}
{{- end }}

{{/* The common part of a pod spec. Arguments: the root context, and .Values.nodes or .Values.workers. */}}
{{- define "raftsched.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
imagePullSecrets: {{ toJson (first .).Values.image.pullSecrets }}
nodeSelector: {{ toJson (last .).nodeSelector }}
tolerations: {{ toJson (last .).tolerations }}
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "raftsched.container" -}}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}
