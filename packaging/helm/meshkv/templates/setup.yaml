{{- define "meshkv.setupJob" -}}
backoffLimit: 10
template:
  metadata:
    labels: {app.kubernetes.io/component: setup} # without meshkv.label, which Services select
  spec:
    {{- include "meshkv.pod" (list . .Values.servers) | nindent 4 }}
    serviceAccountName: {{ .Release.Name }}-setup
    restartPolicy: Never
    securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
    containers:
      - name: setup
        image: {{ include "meshkv.image" . }}
        args: [kubernetes-setup, {{ quote .Release.Name }}{{ if include "meshkv.createsSecrets" . }}, --secrets{{ end }}]
        resources:
          requests: {cpu: 20m, memory: 64Mi}
          limits: {cpu: 500m, memory: 128Mi}
        securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}

{{- $name := .Release.Name }}
{{- $agent := print $name "-agent" }}
{{- if include "meshkv.setup" . }}
apiVersion: v1
kind: ConfigMap # the Job adds the agents' data directory
metadata:
  name: {{ $agent }}
  labels: { {{- include "meshkv.label" . -}} }
{{- /* The Job comes to the same result, but cannot run if an upgrade from 0.4 keeps the old image. */}}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace $agent }}
{{- $chosen := dig "data" "dataDir" "" $config }}
{{- $upgraded := and (empty $config) (lookup "apps/v1" "DaemonSet" .Release.Namespace $agent) }}
{{- if or (eq $chosen "/data") $upgraded (and (include "meshkv.oldImage" .) (not $chosen)) }}
data: {dataDir: /data}
{{- end }}
{{- end }}
{{- if and (include "meshkv.setup" .) (not (include "meshkv.oldImage" .)) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-setup
  labels: { {{- include "meshkv.label" . -}} }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-setup
  labels: { {{- include "meshkv.label" . -}} }
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $agent }}], verbs: [get, patch]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [{{ $agent }}], verbs: [get]}
  {{- if include "meshkv.createsSecrets" . }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote $name }}, {{ $name }}-join], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]} # Kubernetes cannot limit this verb to names
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-{{ $name }}-0], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ quote $name }}], verbs: [get]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-setup
  labels: { {{- include "meshkv.label" . -}} }
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-setup}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-setup}
---
{{- /* A Job is immutable, so each revision gets a new one. It is not a hook, because "helm install --wait" runs hooks only
       after the pods are ready. */}}
{{- $job := include "meshkv.setupJob" . }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 48 $name }}-setup-{{ print $name .Release.Revision $job | sha256sum | trunc 8 }}
  labels: { {{- include "meshkv.label" . -}} }
spec:
  {{- $job | nindent 2 }}
{{- end }}
