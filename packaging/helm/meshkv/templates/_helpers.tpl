{{/* The label of every object. Its value is the release's name, so that releases in one namespace do not select each other's pods. */}}
{{- define "meshkv.label" -}}
app.kubernetes.io/name: {{ .Release.Name | quote }}
{{- end }}

{{- define "meshkv.serverLabels" -}}
{ {{- include "meshkv.label" . }}, app.kubernetes.io/component: server}
{{- end }}

{{- define "meshkv.agentLabels" -}}
{ {{- include "meshkv.label" . }}, app.kubernetes.io/component: agent}
{{- end }}

{{- define "meshkv.metricsSecret" -}}
{{ .Values.monitoring.secret | default (print .Release.Name "-metrics") }}
{{- end }}

{{/* Not empty if the image's tag names a version that lacks the commands of the setup Job and of the preStop hook. */}}
{{- define "meshkv.oldImage" -}}
{{ if regexMatch ":v?0[.][1-4][.][0-9]+(@|$)" (toString .Values.image) }}true{{ end }}
{{- end }}

{{/* Not empty if the setup is enabled. An upgrade from 0.4 with --reuse-values has no value "setup". */}}
{{- define "meshkv.setup" -}}
{{ if ne (toString (.Values.setup).enabled) "false" }}true{{ end }}
{{- end }}

{{/* Not empty if the setup Job creates the Secrets. */}}
{{- define "meshkv.createsSecrets" -}}
{{ if not (or .Values.authoritySecret .Values.joinSecret (include "meshkv.oldImage" .)) }}{{ include "meshkv.setup" . }}{{ end }}
{{- end }}

{{- define "meshkv.image" -}}
{{ required "set image to the image that you built from packaging/Containerfile, as in --set image=registry.example.com/meshkv:TAG" .Values.image | quote }}
{{- end }}

{{/* The settings that all pods share. The argument is a list of the root context and the component's values. */}}
{{- define "meshkv.pod" -}}
enableServiceLinks: false # the variables for a Service named meshkv-* would start with MESHKV_, like meshkv's settings
{{- with (first .).Values.imagePullSecrets }}
imagePullSecrets: {{ toJson . }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "priorityClassName" }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The container settings that servers and agents share. The argument is that of meshkv.pod. */}}
{{- define "meshkv.container" -}}
image: {{ include "meshkv.image" (first .) }}
startupProbe: # allows a slow start ten minutes
  httpGet: {path: /livez, port: api, scheme: HTTPS}
  periodSeconds: 2
  failureThreshold: 300
livenessProbe:
  httpGet: {path: /livez, port: api, scheme: HTTPS}
  periodSeconds: 10
  failureThreshold: 6
readinessProbe:
  httpGet: {path: /readyz, port: api, scheme: HTTPS}
  periodSeconds: 5
resources: {{ toJson (last .).resources }}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{/* The flags that servers and agents share. The argument is that of meshkv.pod. */}}
{{- define "meshkv.args" -}}
{{- $values := (first .).Values -}}
- --http=:7951
{{- if $values.zones.enabled }}
- --zone=$(ZONE)
{{- end }}
{{- if $values.dns.enabled }}
- --dns=:8600
- --dns-domain={{ $values.dns.domain }}
{{- end }}
{{- if $values.consul.enabled }}
- --consul=:8500
{{- end }}
{{- range (last .).extraArgs }}
- {{ quote . }}
{{- end }}
{{- end }}

{{- define "meshkv.zoneEnv" -}}
- name: ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
{{- end }}

{{- define "meshkv.dnsPorts" -}}
- {name: dns, containerPort: 8600, protocol: UDP}
- {name: dns-tcp, containerPort: 8600, protocol: TCP}
{{- end }}
