{{- $name := .Release.Name }}
{{- $servers := .Values.servers }}
{{- $pods := list }}
{{- range until (int $servers.replicas) }}
{{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
{{- $certNames := list }}
{{- range $service := list $name (print $name "-client") }}
{{- range list "" ".$(NAMESPACE)" ".$(NAMESPACE).svc" (print ".$(NAMESPACE).svc." $.Values.clusterDomain) }}
{{- $certNames = append $certNames (print $service .) }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: { {{- include "meshkv.label" . -}} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true # servers find each other before they are ready
  selector: {{ include "meshkv.serverLabels" . }}
  ports:
    - {name: mesh, port: 7950, protocol: TCP}
    - {name: mesh-udp, port: 7950, protocol: UDP}
    - {name: api, port: 7951, protocol: TCP}
    {{- if .Values.consul.enabled }}
    - {name: consul, port: 8500, protocol: TCP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels: { {{- include "meshkv.label" . -}} }
spec: # for applications: only the servers that are ready
  selector: {{ include "meshkv.serverLabels" . }}
  ports:
    - {name: api, port: 7951, protocol: TCP}
    {{- if .Values.consul.enabled }}
    - {name: consul, port: 8500, protocol: TCP}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ready
  labels: { {{- include "meshkv.label" . -}} }
spec: # for the preStop hook: the name stops resolving when all servers are being deleted
  clusterIP: None
  selector: {{ include "meshkv.serverLabels" . }}
  ports:
    - {name: api, port: 7951, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "meshkv.serverLabels" . }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: { {{- include "meshkv.label" . -}} }
spec:
  serviceName: {{ $name }}
  replicas: {{ $servers.replicas }}
  podManagementPolicy: Parallel # the placement table is created when all servers are running
  selector:
    matchLabels: {{ include "meshkv.serverLabels" . }}
  template:
    metadata:
      labels: {{ include "meshkv.serverLabels" . }}
      {{- with $servers.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "meshkv.pod" (list . $servers) | nindent 6 }}
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 150 # the preStop hook, and then the shutdown
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch # by default, each mount would make the private keys readable by the group
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "meshkv.serverLabels" . }}
      {{- if .Values.zones.enabled }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{ include "meshkv.serverLabels" . }}
      {{- end }}
      containers:
        - name: meshkv
          {{- include "meshkv.container" (list . $servers) | nindent 10 }}
          args:
            - agent
            - --name=$(POD)
            - --authority=/authority/authority.pem
            - --bootstrap-servers={{ join "," $pods }}
            - --join={{ $name }}
            - --cert-names={{ join "," $certNames }}
            {{- include "meshkv.args" (list . $servers) | nindent 12 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: MESHKV_ALLOW_CERT_ADDR, value: "true"} # the agents' certificates name their hosts' addresses
            - {name: TMPDIR, value: /data}
            {{- if and (eq (len $pods) 1) (not .Values.agents.enabled) }}
            - {name: MESHKV_READY_ALONE, value: "true"} # after a scale-down, the only node must not wait for the others
            {{- end }}
            {{- if .Values.zones.enabled }}
            {{- include "meshkv.zoneEnv" . | nindent 12 }}
            {{- end }}
          ports:
            - {name: mesh, containerPort: 7950, protocol: TCP}
            - {name: mesh-udp, containerPort: 7950, protocol: UDP}
            - {name: api, containerPort: 7951, protocol: TCP}
            {{- if .Values.dns.enabled }}
            {{- include "meshkv.dnsPorts" . | nindent 12 }}
            {{- end }}
            {{- if .Values.consul.enabled }}
            - {name: consul, containerPort: 8500, protocol: TCP}
            {{- end }}
          {{- if gt (len $pods) 1 }}{{/* It is never safe to stop the only server. */}}
          lifecycle:
            preStop: # Kubernetes stops the pod even if this times out
              {{- if include "meshkv.oldImage" . }}
              exec: {command: [/meshkv, wait, --safe-to-stop, --timeout=120s]}
              {{- else }}
              exec: {command: [/meshkv, kubernetes-pre-stop, {{ $name }}-ready, --timeout=120s]}
              {{- end }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: authority, mountPath: /authority, readOnly: true}
      volumes:
        - name: authority
          secret: {secretName: {{ .Values.authoritySecret | default $name | quote }}, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ $servers.storage | quote }}}}
        {{- with $servers.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
