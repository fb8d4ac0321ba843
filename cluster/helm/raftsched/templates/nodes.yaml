{{- define "raftsched.nodeEnv" -}}
{{- $name := include "raftsched.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{ include "raftsched.callerEnv" (list . "admin.token") }}
RAFTSCHED_PEERS: {{ include "raftsched.eachNode" (list . "%d=%s") | quote }}
RAFTSCHED_CLUSTER_ID: {{ .Values.clusterId | default $name | quote }}
RAFTSCHED_CLUSTER_SECRET_FILE: /etc/raftsched/secrets/cluster.secret
RAFTSCHED_AUTH_ADMIN_TOKEN_FILE: /etc/raftsched/secrets/admin.token
RAFTSCHED_AUTH_ENFORCE: "true"
RAFTSCHED_HTTP_LISTEN: 0.0.0.0:8100
RAFTSCHED_HTTP_HOSTS: {{ $name }} {{ $service }} {{ $service }}.svc {{ $service }}.svc.{{ .Values.clusterDomain }}
{{- if .Values.tls.secretName }}
RAFTSCHED_TLS_CERTIFICATE: /etc/raftsched/tls/tls.crt
RAFTSCHED_TLS_KEY: /etc/raftsched/tls/tls.key
RAFTSCHED_TLS_REQUIRE_CLIENT_CERTIFICATE: "false"
RAFTSCHED_HTTP_CERTIFICATE: /etc/raftsched/tls/tls.crt
RAFTSCHED_HTTP_KEY: /etc/raftsched/tls/tls.key
{{- else }}
RAFTSCHED_HTTP_INSECURE: "true"
{{- end }}
{{- end }}

{{- $name := include "raftsched.name" . }}
{{- $labels := include "raftsched.labels" (list . "node") }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secretName) }}
{{- $nodes := .Values.nodes }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $nodes.replicas }}
  ordinals: {start: 1}
  # No node becomes ready without a quorum, so all pods must start at once. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # Gives clients and workers time to reconnect to a new pod before the next pod is replaced.
  minReadySeconds: 10
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      annotations: {{ toJson $nodes.podAnnotations }}
    spec:
      {{- include "raftsched.pod" (list . $nodes) | nindent 6 }}
      terminationGracePeriodSeconds: {{ $nodes.terminationGracePeriodSeconds }}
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
                  matchLabels: {{- $labels | nindent 20 }}
      {{- end }}
      containers:
        - name: node
          image: {{ include "raftsched.image" . | quote }}
          {{- include "raftsched.container" . | nindent 10 }}
          args: [node]
          env:
            - name: RAFTSCHED_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- include "raftsched.env" (list (include "raftsched.nodeEnv" .) $nodes.env) | indent 12 }}
          ports:
            - {name: grpc, containerPort: 7100}
            - {name: http, containerPort: 8100}
            - {name: peer, containerPort: 17100}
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
          # This probe passes only once the node has caught up, so a rolling update always keeps a majority.
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 3
          resources: {{ toJson $nodes.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftsched}
            {{- include "raftsched.mounts" . | nindent 12 }}
            {{- range $nodes.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- include "raftsched.volumes" (list . (list "cluster.secret" "admin.token") (list "tls.crt" "tls.key" "ca.crt")) | nindent 8 }}
        {{- range $nodes.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $nodes.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ $nodes.storage.size | quote }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
