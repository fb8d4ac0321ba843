{{/* The prefix of all object names. It is truncated, so that the suffixes that controllers add still fit. */}}
{{- define "raftsched.name" -}}
{{- ternary .Release.Name (printf "%s-raftsched" .Release.Name) (contains "raftsched" .Release.Name) | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/*
A value as text; nothing for null. Helm reads the numbers in a values file as floats, and would print 20270131 as
2.0270131e+07. So every value that may be a number passes through here, `int` or `toJson`.
*/}}
{{- define "raftsched.text" -}}
{{- if kindIs "float64" . }}
{{- if or (ge . 9007199254740992.0) (le . -9007199254740992.0) }}
{{- fail (printf "Helm has rounded a number in the values to %v; put that number in quotes" .) }}
{{- end }}
{{- toJson . }}
{{- else if not (kindIs "invalid" .) }}
{{- . }}
{{- end }}
{{- end }}

{{/* A map as JSON, with its numbers as strings, which Kubernetes demands of labels and annotations. */}}
{{- define "raftsched.texts" -}}
{{- $texts := dict }}
{{- range $key, $value := . }}
{{- $_ := set $texts $key (ternary $value (include "raftsched.text" $value) (kindIs "invalid" $value)) }}
{{- end }}
{{- toJson $texts }}
{{- end }}

{{- define "raftsched.secret" -}}
{{- .Values.existingSecret | default (include "raftsched.name" .) -}}
{{- end }}

{{- define "raftsched.image" -}}
{{- .Values.image.repository }}:{{ include "raftsched.text" .Values.image.tag | default .Chart.AppVersion -}}
{{- end }}

{{/* The labels that select a component's pods, which are immutable. Arguments: the root context and the component. */}}
{{- define "raftsched.selector" -}}
app.kubernetes.io/name: raftsched
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The labels of an object. Arguments: the root context, the component, and optionally a map of more labels. */}}
{{- define "raftsched.labels" -}}
{{- $labels := include "raftsched.selector" (slice . 0 2) | fromYaml }}
{{- range append (slice . 2) (first .).Values.commonLabels }}
{{- $labels = merge $labels (include "raftsched.texts" . | fromJson) }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{/* A pod's labels and annotations. Arguments: the root context, the component, and the component's values. */}}
{{- define "raftsched.podMetadata" -}}
labels: {{- include "raftsched.labels" (list (first .) (index . 1) (last .).podLabels) | nindent 2 }}
annotations: {{ include "raftsched.texts" (last .).podAnnotations }}
{{- end }}

{{/* The same for a hook, whose pod is kept if it fails. Arguments: the root context, the component, and the events. */}}
{{- define "raftsched.hookMetadata" -}}
{{- $metadata := include "raftsched.podMetadata" (list (first .) (index . 1) (first .).Values.jobs) | fromYaml }}
{{- $_ := set $metadata.annotations "helm.sh/hook" (last .) }}
{{- $_ = set $metadata.annotations "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $_ = set $metadata.annotations "helm.sh/hook-output-log-policy" "hook-failed" }}
{{- toYaml $metadata }}
{{- end }}

{{/* The data of the generated Secret, as JSON. It is cached in the root context, so all templates get the same. */}}
{{- define "raftsched.generatedSecrets" -}}
{{- if not .generatedSecrets }}
{{- $kept := (lookup "v1" "Secret" .Release.Namespace (include "raftsched.name" .)).data | default dict }}
{{- $_ := set . "generatedSecrets" dict }}
{{- range list "cluster.secret" "admin.token" "worker.token" "viewer.token" }}
{{- $_ = set $.generatedSecrets . (get $kept . | default (randAlphaNum 48 | b64enc)) }}
{{- end }}
{{- end }}
{{- toJson .generatedSecrets }}
{{- end }}

{{- define "raftsched.nodeDomain" -}}
{{ include "raftsched.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* Lists all nodes. Arguments: the root context, and a printf format that gets each node's id and address. */}}
{{- define "raftsched.eachNode" -}}
{{- $root := first . }}
{{- $name := include "raftsched.name" $root }}
{{- $all := list }}
{{- range $id := untilStep 1 (int (add1 $root.Values.nodes.replicas)) 1 }}
{{- $address := printf "%s-%d.%s:7100" $name $id (include "raftsched.nodeDomain" $root) }}
{{- $all = append $all (printf (last $) $id $address) }}
{{- end }}
{{- join " " $all }}
{{- end }}

{{/* The environment of a command or worker, as a map. Arguments: the root context and the token's Secret key. */}}
{{- define "raftsched.callerEnv" -}}
RAFTSCHED_NODES: {{ include "raftsched.eachNode" (list (first .) "%[2]s") | quote }}
RAFTSCHED_TOKEN_FILE: /etc/raftsched/secrets/{{ last . }}
{{- if include "raftsched.tlsSecret" (first .) }}
RAFTSCHED_TLS_AUTHORITY: /etc/raftsched/tls/ca.crt
{{- end }}
{{- end }}

{{/* A container's env list. Arguments: the chart's variables as YAML, and the user's map, which overrides them. */}}
{{- define "raftsched.env" -}}
{{- range $name, $value := mergeOverwrite (fromYaml (first .)) (last .) }}
- {name: {{ $name | quote }}, value: {{ ternary $value (include "raftsched.text" $value) (kindIs "invalid" $value) | quote }}}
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
{{- with include "raftsched.tlsSecret" $root }}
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
{{- if include "raftsched.tlsSecret" . }}
- {name: tls, mountPath: /etc/raftsched/tls, readOnly: true}
{{- end }}
{{- end }}

{{/* The name of a service account, or nothing. Arguments: the root context, the component, and its values. */}}
{{- define "raftsched.serviceAccount" -}}
{{- with (last .).serviceAccount }}
{{- if .name }}{{ .name }}{{ else if .create }}{{ include "raftsched.name" (first $) }}-{{ index $ 1 }}s{{ end }}
{{- end }}
{{- end }}

{{/* Spreads pods over zones. Arguments: the root context, the component, and the component's values. */}}
{{- define "raftsched.zoneSpread" -}}
{{- with (last .).zoneSpread }}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (eq . "required") }}
    labelSelector:
      matchLabels: {{- include "raftsched.selector" (initial $) | nindent 8 }}
{{- end }}
{{- end }}

{{/* The common part of a pod spec. Arguments: the root context, the component, and the component's values. */}}
{{- define "raftsched.pod" -}}
automountServiceAccountToken: {{ ((last .).serviceAccount).automountToken | default false }}
{{- with include "raftsched.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with (last .).priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
enableServiceLinks: false
imagePullSecrets: {{ toJson (first .).Values.image.pullSecrets }}
nodeSelector: {{ include "raftsched.texts" (last .).nodeSelector }}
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

{{/* The common part of the pods that run one command. They are placed like the nodes. */}}
{{- define "raftsched.jobPod" -}}
{{- $values := pick .Values.nodes "nodeSelector" "tolerations" "priorityClassName" }}
{{- include "raftsched.pod" (list . "job" (set $values "serviceAccount" (dict "name" .Values.jobs.serviceAccountName))) }}
{{- end }}

{{/* The common part of the containers that run one command with the admin token. */}}
{{- define "raftsched.adminContainer" -}}
image: {{ include "raftsched.image" . | quote }}
{{ include "raftsched.container" . }}
env: {{- include "raftsched.env" (list (include "raftsched.callerEnv" (list . "admin.token")) dict) | indent 2 }}
resources: {{ .Values.jobs.resources | default (dict "requests" (dict "cpu" "50m" "memory" "128Mi")) | toJson }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{/* The common part of the containers that run the application's code. */}}
{{- define "raftsched.workerContainer" -}}
image: {{ include "raftsched.text" .Values.workers.image | default (include "raftsched.image" .) | quote }}
{{ include "raftsched.container" . }}
envFrom: {{ toJson .Values.workers.envFrom }}
resources: {{ toJson .Values.workers.resources }}
{{- end }}

{{/* Not empty if the workers run shell commands or HTTP requests, and no code of an application. */}}
{{- define "raftsched.isBuiltInWorker" -}}
{{- regexFind "(^| )--(shell|http)($|[= ])" (join " " (concat (.Values.workers.command | default list) (.Values.workers.args | default list))) }}
{{- end }}

{{/*
The role of the workers' token. Only a token that this installation generates gets the role `application` unasked, so no
existing token gains rights. The generated Secret remembers the role.
*/}}
{{- define "raftsched.workerRole" -}}
{{- $role := "worker" }}
{{- if not .Values.existingSecret }}
{{- with lookup "v1" "Secret" .Release.Namespace (include "raftsched.name" .) }}
{{- $role = dig "annotations" "raftsched/worker-role" $role .metadata }}
{{- else }}
{{- $role = ternary "application" $role (and .Release.IsInstall (not (include "raftsched.isBuiltInWorker" .))) }}
{{- end }}
{{- end }}
{{- .Values.workers.token.role | default $role }}
{{- end }}

{{/* The options of `token create` that limit a token to the workers' queues and namespace, as list items. */}}
{{- define "raftsched.workerScope" -}}
{{- range .Values.workers.token.queues }}
- {{ printf "--queue=%s" . | quote }}
{{- end }}
{{- with .Values.workers.token.namespace }}
- {{ printf "--namespace=%s" . | quote }}
{{- end }}
{{- end }}

{{/* Not empty if the workers' command takes the options of `raftsched worker`, as Django's does too. */}}
{{- define "raftsched.isPythonWorker" -}}
{{- $words := concat (.Values.workers.command | default (list "raftsched" "worker")) (.Values.workers.args | default list) }}
{{- regexFind `["/]raftsched(_|",")worker"` (toJson $words) }}
{{- end }}
