{{- $name := .Release.Name }}
{{- $agents := .Values.agents }}
{{- $chosenDir := and (include "meshkv.setup" .) (not $agents.hostPath) }}
{{- if $agents.enabled -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}-agent
  labels: { {{- include "meshkv.label" . -}} }
  {{- if $chosenDir }}
  annotations: {meshkv/data-dir-from: {{ $name }}-agent}
  {{- end }}
spec:
  selector:
    matchLabels: {{ include "meshkv.agentLabels" . }}
  template:
    metadata:
      labels: {{ include "meshkv.agentLabels" . }}
      {{- with $agents.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "meshkv.pod" (list . $agents) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}} # the hostPath directory belongs to root
      containers:
        - name: meshkv
          {{- include "meshkv.container" (list . $agents) | nindent 10 }}
          args:
            - agent
            - --name=$(NODE)
            {{- include "meshkv.args" (list . $agents) | nindent 12 }}
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: TOKEN
              valueFrom: {secretKeyRef: {name: {{ .Values.joinSecret | default (print $name "-join") | quote }}, key: token}}
            - name: MESHKV_JOIN
              value: $(TOKEN)@{{ $name }}
            - name: MESHKV_CERT_ADDR
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- if $chosenDir }}
            - name: MESHKV_DATA_DIR
              valueFrom: {configMapKeyRef: {name: {{ $name }}-agent, key: dataDir}}
            {{- end }}
            - {name: TMPDIR, value: /data}
            {{- if .Values.zones.enabled }}
            {{- include "meshkv.zoneEnv" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: api, containerPort: 7951, hostPort: {{ $agents.hostPort }}, protocol: TCP}
            {{- if .Values.dns.enabled }}
            {{- include "meshkv.dnsPorts" . | nindent 12 }}
            {{- end }}
            {{- if .Values.consul.enabled }}
            - {name: consul, containerPort: 8500, hostPort: {{ .Values.consul.hostPort }}, protocol: TCP}
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          hostPath: {path: {{ $agents.hostPath | default (printf "/var/lib/%s-agent" $name) | quote }}, type: DirectoryOrCreate}
{{- end }}
