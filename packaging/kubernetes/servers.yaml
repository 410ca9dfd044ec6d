# Three servers with persistent volumes. They form a secured cluster, whose Secrets the Job at the end of this file creates:
#
#   kubectl apply -f servers.yaml -f agents.yaml
#   kubectl exec meshkv-0 -- /meshkv status
#
# Rolling updates and evictions are safe for two reasons. A pod that has lost its volume is not ready until it
# votes again, and the preStop hook delays each shutdown until the other servers can do without the pod.
# Before you scale down, run "meshkv decommission POD" for the pod with the highest number. Before you scale up, add
# the new pods to --bootstrap-servers, and afterwards run "meshkv decommission POD --undo" for those that return.
#
# This file and agents.yaml equal the chart in packaging/helm/meshkv with its default values. Use the chart for other settings.
apiVersion: v1
kind: Service
metadata:
  name: meshkv
  labels: {app.kubernetes.io/name: meshkv}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # servers find each other before they are ready
  selector: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
  ports:
    - {name: mesh, port: 7950, protocol: TCP}
    - {name: mesh-udp, port: 7950, protocol: UDP}
    - {name: api, port: 7951, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: meshkv-client
  labels: {app.kubernetes.io/name: meshkv}
spec: # for applications: only the servers that are ready
  selector: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
  ports:
    - {name: api, port: 7951, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata:
  name: meshkv-ready
  labels: {app.kubernetes.io/name: meshkv}
spec: # for the preStop hook: the name stops resolving when all servers are being deleted
  clusterIP: None
  selector: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
  ports:
    - {name: api, port: 7951, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: meshkv
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: meshkv
  labels: {app.kubernetes.io/name: meshkv}
spec:
  serviceName: meshkv
  replicas: 3
  podManagementPolicy: Parallel # the placement table is created when all three are running
  selector:
    matchLabels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
  template:
    metadata:
      labels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # the variables for a Service named meshkv-* would start with MESHKV_, like meshkv's settings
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
                  matchLabels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: server}
      containers:
        - name: meshkv
          image: meshkv # replace with the image built from packaging/Containerfile
          args:
            - agent
            - --name=$(POD)
            - --authority=/authority/authority.pem
            - --bootstrap-servers=meshkv-0,meshkv-1,meshkv-2
            - --join=meshkv
            - --cert-names=meshkv,meshkv.$(NAMESPACE),meshkv.$(NAMESPACE).svc,meshkv.$(NAMESPACE).svc.cluster.local,meshkv-client,meshkv-client.$(NAMESPACE),meshkv-client.$(NAMESPACE).svc,meshkv-client.$(NAMESPACE).svc.cluster.local
            - --http=:7951
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: MESHKV_ALLOW_CERT_ADDR, value: "true"} # the agents' certificates name their hosts' addresses
            - {name: TMPDIR, value: /data}
          ports:
            - {name: mesh, containerPort: 7950, protocol: TCP}
            - {name: mesh-udp, containerPort: 7950, protocol: UDP}
            - {name: api, containerPort: 7951, protocol: TCP}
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
          lifecycle:
            preStop: # Kubernetes stops the pod even if this times out
              exec: {command: [/meshkv, kubernetes-pre-stop, meshkv-ready, --timeout=120s]}
          resources:
            requests: {cpu: 50m, memory: 128Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: authority, mountPath: /authority, readOnly: true}
      volumes:
        - name: authority
          secret: {secretName: meshkv, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: ConfigMap # the Job adds the agents' data directory
metadata:
  name: meshkv-agent
  labels: {app.kubernetes.io/name: meshkv}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: meshkv-setup
  labels: {app.kubernetes.io/name: meshkv}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: meshkv-setup
  labels: {app.kubernetes.io/name: meshkv}
rules:
  - {apiGroups: [""], resources: [configmaps], resourceNames: [meshkv-agent], verbs: [get, patch]}
  - {apiGroups: [apps], resources: [daemonsets], resourceNames: [meshkv-agent], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [meshkv, meshkv-join], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], verbs: [create]} # Kubernetes cannot limit this verb to names
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: [data-meshkv-0], verbs: [get]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [meshkv], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: meshkv-setup
  labels: {app.kubernetes.io/name: meshkv}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: meshkv-setup}
subjects:
  - {kind: ServiceAccount, name: meshkv-setup}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: meshkv-setup
  labels: {app.kubernetes.io/name: meshkv}
spec:
  ttlSecondsAfterFinished: 60 # a Job is immutable, so it must be gone before you apply another image
  backoffLimit: 10
  template:
    metadata:
      labels: {app.kubernetes.io/component: setup}
    spec:
      enableServiceLinks: false
      serviceAccountName: meshkv-setup
      restartPolicy: Never
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: setup
          image: meshkv # replace with the image built from packaging/Containerfile
          args: [kubernetes-setup, meshkv, --secrets]
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {cpu: 500m, memory: 128Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
