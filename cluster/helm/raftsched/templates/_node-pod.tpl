{{- define "raftsched.nodeEnv" -}}
{{- $name := include "raftsched.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{ include "raftsched.callerEnv" (list . "admin.token") }}
RAFTSCHED_PEERS: {{ include "raftsched.eachNode" (list . "%d=%s") | quote }}
RAFTSCHED_CLUSTER_ID: {{ .Values.clusterId | default $name | quote }}
RAFTSCHED_CLUSTER_SECRET_FILE: /etc/raftsched/secrets/cluster.secret
RAFTSCHED_AUTH_ADMIN_TOKEN_FILE: /etc/raftsched/secrets/admin.token
RAFTSCHED_AUTH_ENFORCE: "true"
{{- /* Only a new cluster adopts this budget, so the chart need not tell an installation from an upgrade. */}}
RAFTSCHED_RETENTION_INITIAL_MAX_SIZE: "50%"
RAFTSCHED_HTTP_LISTEN: "[::]:8100"
RAFTSCHED_HTTP_HOSTS: {{ $name }} {{ $service }} {{ $service }}.svc {{ $service }}.svc.{{ .Values.clusterDomain }}
{{- if include "raftsched.tlsSecret" . }}
RAFTSCHED_TLS_CERTIFICATE: /etc/raftsched/tls/tls.crt
RAFTSCHED_TLS_KEY: /etc/raftsched/tls/tls.key
RAFTSCHED_TLS_REQUIRE_CLIENT_CERTIFICATE: "false"
RAFTSCHED_HTTP_CERTIFICATE: /etc/raftsched/tls/tls.crt
RAFTSCHED_HTTP_KEY: /etc/raftsched/tls/tls.key
{{- else }}
RAFTSCHED_INSECURE: "true"
RAFTSCHED_HTTP_INSECURE: "true"
{{- end }}
{{- end }}

{{/* Changes whenever the StatefulSet controller would stop a node. */}}
{{- define "raftsched.nodeChecksum" -}}
{{- list (include "raftsched.nodePod" . | fromYaml) .Values.nodes.replicas | toJson | sha256sum }}
{{- end }}

{{/* The pod template of the nodes. */}}
{{- define "raftsched.nodePod" -}}
{{- $selector := include "raftsched.selector" (list . "node") }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty (include "raftsched.tlsSecret" .)) }}
{{- $pauseSeconds := 10 }}
{{- $nodes := .Values.nodes -}}
metadata: {{- include "raftsched.podMetadata" (list . "node" $nodes) | nindent 2 }}
spec:
  {{- include "raftsched.pod" (list . "node" $nodes) | nindent 2 }}
  {{- include "raftsched.zoneSpread" (list . "node" $nodes) | indent 2 }}
  terminationGracePeriodSeconds: {{ include "raftsched.text" $nodes.terminationGracePeriodSeconds | default 30 | add $pauseSeconds }}
  {{- if $nodes.affinity }}
  affinity: {{ toJson $nodes.affinity }}
  {{- else }}
  affinity:
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm:
            topologyKey: kubernetes.io/hostname
            labelSelector:
              matchLabels: {{- $selector | nindent 16 }}
  {{- end }}
  initContainers:
    # Keeps a new pod idle while nodes.hold lists it. No probe runs until the init containers have ended.
    - name: hold
      image: {{ include "raftsched.image" . | quote }}
      {{- include "raftsched.container" . | nindent 6 }}
      command: [sh, -c]
      args: ['trap "exit 1" TERM; while grep -qsw "$RAFTSCHED_NODE_ID" /etc/raftsched/release/hold; do sleep 1; done']
      env:
        - name: RAFTSCHED_NODE_ID
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
      resources: {{ toJson $nodes.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/raftsched}
        - {name: raftsched-release, mountPath: /etc/raftsched/release, readOnly: true}
    {{- range $nodes.initContainers }}
    - {{ toJson . }}
    {{- end }}
  containers:
    - name: node
      image: {{ include "raftsched.image" . | quote }}
      {{- include "raftsched.container" . | nindent 6 }}
      args: [node]
      env:
        - name: RAFTSCHED_NODE_ID
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
        {{- include "raftsched.env" (list (include "raftsched.nodeEnv" .) $nodes.env) | indent 8 }}
      ports:
        - {name: grpc, containerPort: 7100}
        - {name: http, containerPort: 8100}
        - {name: peer, containerPort: 17100}
      # In an update, this gives clients and workers time to reconnect to the previous pod before this one stops. Many
      # releases of Kubernetes ignore minReadySeconds in a StatefulSet whose pods start in parallel.
      lifecycle:
        preStop:
          exec: {command: [sleep, {{ quote $pauseSeconds }}]}
      # Startup can take long, because a node checks its stored state before it responds.
      startupProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 5
        failureThreshold: 900
      # This probe passes even without a quorum, because a restart would not restore the quorum.
      livenessProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      # This probe passes only once the node has caught up, so a rolling update waits for that.
      readinessProbe:
        httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 2
        timeoutSeconds: 3
      resources: {{ toJson $nodes.resources }}
      volumeMounts:
        - {name: data, mountPath: /var/lib/raftsched}
        {{- include "raftsched.mounts" . | nindent 8 }}
        {{- range $nodes.volumeMounts }}
        - {{ toJson . }}
        {{- end }}
    {{- range $nodes.sidecars }}
    - {{ toJson . }}
    {{- end }}
  volumes:
    - {name: raftsched-release, configMap: {name: {{ include "raftsched.name" . }}-release, optional: true}}
    {{- include "raftsched.volumes" (list . (list "cluster.secret" "admin.token") (list "tls.crt" "tls.key" "ca.crt")) | nindent 4 }}
    {{- range $nodes.volumes }}
    - {{ toJson . }}
    {{- end }}
{{- end }}
