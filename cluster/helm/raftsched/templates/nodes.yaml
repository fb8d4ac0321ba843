{{- $name := include "raftsched.name" . }}
{{- $labels := include "raftsched.labels" (list . "node") }}
{{- $selector := include "raftsched.selector" (list . "node") }}
{{- $nodes := .Values.nodes }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
  annotations: {raftsched/storage-size: {{ include "raftsched.text" $nodes.storage.size | quote }}}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $nodes.replicas }}
  ordinals: {start: 1}
  # No node becomes ready without a quorum, so all pods must start at once. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template: {{- include "raftsched.nodePod" . | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with include "raftsched.text" $nodes.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ include "raftsched.text" $nodes.storage.size | quote }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
