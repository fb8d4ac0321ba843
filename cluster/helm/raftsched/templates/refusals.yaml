{{- /* Refuses what the schema cannot express. Under `helm template`, lookups find nothing and refuse nothing. */}}
{{- $name := include "raftsched.name" . }}
{{- $nodes := .Values.nodes }}
{{- $workers := .Values.workers }}

{{- if regexMatch `^v?0\.[1-7]\.0\b` (toString .Values.image.tag) }}
{{- fail (printf "image.tag: this chart needs raftsched 1.0.0 or later, not %v; use that release's chart" .Values.image.tag) }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- /* The API server rewrites 1024Mi as 1Gi, so an annotation keeps the size as it was given. */}}
{{- $size := include "raftsched.text" $nodes.storage.size }}
{{- $stored := (first .spec.volumeClaimTemplates).spec.resources.requests.storage }}
{{- $known := list $stored (dig "annotations" "raftsched/storage-size" $size .metadata) }}
{{- if not (has $size $known) }}
{{- fail (printf "nodes.storage.size: a StatefulSet cannot change its volumes from %s to %s. Enlarge each PersistentVolumeClaim, run `kubectl delete statefulset %s --cascade=orphan`, and upgrade again" $stored $size $name) }}
{{- end }}
{{- /* Kubernetes would refuse this only after Helm has changed other objects, including the guard's ConfigMap. */}}
{{- $class := (first .spec.volumeClaimTemplates).spec.storageClassName | default "" }}
{{- if ne $class (include "raftsched.text" $nodes.storage.className) }}
{{- fail (printf "nodes.storage.className: a StatefulSet cannot change its storage class from %q. Run `kubectl delete statefulset %s --cascade=orphan`, upgrade again, and replace one volume at a time" $class $name) }}
{{- end }}
{{- /* Only a member can be ready. Unlike the guard, this check also applies with --dry-run=server and --no-hooks. */}}
{{- range $id := untilStep (int (add1 $nodes.replicas)) (int (add1 .spec.replicas)) 1 }}
{{- range (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $id)) | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "nodes.replicas: node %d is still a member. Run `raftsched cluster remove %d`, and wait until its pod is no longer ready" $id $id) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- range $nodes.hold }}
{{- if gt (int .) (int $nodes.replicas) }}
{{- fail (printf "nodes.hold: there is no node %v, since nodes.replicas is %v" . $nodes.replicas) }}
{{- end }}
{{- end }}

{{- if and $workers.graceSeconds (regexMatch "(^| )--grace[= ]" (join " " $workers.args)) }}
{{- fail "workers.graceSeconds: give either this value or --grace in workers.args" }}
{{- end }}

{{- $words := join " " (concat ($workers.command | default list) ($workers.args | default list)) }}
{{- if and (include "raftsched.isBuiltInWorker" .) (not (regexMatch "(^| )--(queue|handler)[= ]" $words)) }}
{{- fail "workers.args: --shell needs --queue, and --http needs --queue or --handler" }}
{{- end }}

{{- $isKnown := or (include "raftsched.isPythonWorker" .) (include "raftsched.isBuiltInWorker" .) }}
{{- if and $workers.schedules.register (not $workers.schedules.command) (not $isKnown) }}
{{- fail "workers.schedules.command: the chart cannot tell how this workers.command registers its schedules. Give the command that does, or set workers.schedules.register=false if there is none" }}
{{- end }}

{{- if and $workers.autoscaling.enabled (not (or $workers.args $workers.command)) }}
{{- fail "workers.autoscaling: there are no workers to scale; set workers.args or workers.command" }}
{{- end }}

{{- $accounts := list (include "raftsched.serviceAccount" (list . "node" $nodes)) (include "raftsched.serviceAccount" (list . "worker" $workers)) }}
{{- if and $nodes.serviceAccount.create $workers.serviceAccount.create (eq (first $accounts) (last $accounts)) }}
{{- fail "workers.serviceAccount.create: nodes.serviceAccount already creates this account; set it to false" }}
{{- end }}
