{{- define "raftsched.generatedTlsName" -}}
{{ include "raftsched.name" . }}-generated-tls
{{- end }}

{{/* The data of the generated TLS Secret as JSON: the deployed data, or else new. It is cached in the root context. */}}
{{- define "raftsched.generatedTls" -}}
{{- if not .generatedTls }}
{{- $_ := set . "generatedTls" (lookup "v1" "Secret" .Release.Namespace (include "raftsched.generatedTlsName" .)).data }}
{{- end }}
{{- if not .generatedTls }}
{{- $name := include "raftsched.name" . }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $nodes := printf "*.%s" (include "raftsched.nodeDomain" .) }}
{{- /* The loopback names are for `kubectl port-forward`. The CA's key is not stored, so it can sign nothing else. */}}
{{- $hosts := list $nodes $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) "localhost" }}
{{- $ca := genCA (printf "%s CA" $name) 3650 }}
{{- $certificate := genSignedCert $name (list "127.0.0.1" "::1") $hosts 3650 $ca }}
{{- $_ := set . "generatedTls" (dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $certificate.Cert) "tls.key" (b64enc $certificate.Key)) }}
{{- end }}
{{- toJson .generatedTls }}
{{- end }}

{{/* The name of the Secret with the certificates, or nothing without TLS. It is cached in the root context. */}}
{{- define "raftsched.tlsSecret" -}}
{{- if not (hasKey . "tlsSecret") }}
{{- $_ := set . "tlsSecret" (include "raftsched.chosenTlsSecret" .) }}
{{- end }}
{{- .tlsSecret }}
{{- end }}

{{- define "raftsched.chosenTlsSecret" -}}
{{- $tls := .Values.tls }}
{{- $generated := include "raftsched.generatedTlsName" . }}
{{- if kindIs "bool" $tls.enabled }}
{{- if $tls.enabled }}
{{- $tls.secretName | default $generated }}
{{- else if $tls.secretName }}
{{- fail "tls.secretName: tls.enabled is false; remove one of the two" }}
{{- end }}
{{- else if $tls.secretName }}
{{- $tls.secretName }}
{{- else }}
{{- $secret := include "raftsched.defaultTlsSecret" . }}
{{- if and (eq $secret $generated) .Values.workers.autoscaling.enabled }}
{{- fail "tls.enabled: KEDA can verify the nodes only if it gets their private key. Set tls.enabled=true to give it the generated key, tls.secretName to use your own certificate, or tls.enabled=false to send tokens and payloads unencrypted" }}
{{- end }}
{{- $secret }}
{{- end }}
{{- end }}

{{/*
The TLS Secret if the values choose none. An existing cluster keeps its transport, since a change would cut its workers
off. Its StatefulSet is missing after an uninstall, and while it is replaced to enlarge the volumes. Its Secrets remain.
*/}}
{{- define "raftsched.defaultTlsSecret" -}}
{{- $name := include "raftsched.name" . }}
{{- $generated := include "raftsched.generatedTlsName" . }}
{{- $deployed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $deployed }}
{{- range $deployed.spec.template.spec.volumes }}
{{- if eq .name "tls" }}{{ (.secret).secretName }}{{ end }}
{{- end }}
{{- else if lookup "v1" "Secret" .Release.Namespace $generated }}
{{- $generated }}
{{- else if .Release.IsInstall }}
{{- /* The volumes may have outlived an uninstall. And under `helm template`, an upgrade looks like an installation. */}}
{{- if or .Values.existingSecret (lookup "v1" "Secret" .Release.Namespace $name) }}
{{- fail "tls.enabled: the cluster's Secret exists already, so choose the transport. Set tls.secretName to use your own certificate, tls.enabled=true to generate one (not with `helm template` or Argo CD, which would replace it each time), or tls.enabled=false to send tokens and payloads unencrypted, as an existing cluster without tls.secretName does" }}
{{- end }}
{{- $generated }}
{{- end }}
{{- end }}
