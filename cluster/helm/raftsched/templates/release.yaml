# Facts about the deployed revision. They are not in the nodes' pod template, so changing them restarts no node.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "raftsched.name" . }}-release
  labels: {{- include "raftsched.labels" (list . "node") | nindent 4 }}
data:
  revision: {{ .Release.Revision | quote }}
  pod-template: {{ include "raftsched.nodeChecksum" . | quote }}
  # Every revision sets every key, because Helm's client-side apply never removes one that a failed upgrade has added.
  hold: {{ join " " .Values.nodes.hold | quote }}
