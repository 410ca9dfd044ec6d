# Runs an agent on every Kubernetes node, for the applications on that node. The agents join the servers in servers.yaml.
# An application connects to port 7951 of its node's address, with an access token from:
#
#   kubectl exec meshkv-0 -- /meshkv token web --read config
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: meshkv-agent
  labels: {app.kubernetes.io/name: meshkv}
  annotations: {meshkv/data-dir-from: meshkv-agent}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: agent}
  template:
    metadata:
      labels: {app.kubernetes.io/name: meshkv, app.kubernetes.io/component: agent}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # the variables for a Service named meshkv-* would start with MESHKV_, like meshkv's settings
      terminationGracePeriodSeconds: 30
      tolerations:
        - operator: Exists
      securityContext: {runAsUser: 0, seccompProfile: {type: RuntimeDefault}} # the hostPath directory belongs to root
      containers:
        - name: meshkv
          image: meshkv # replace with the image built from packaging/Containerfile
          args: [agent, --name=$(NODE), --http=:7951]
          env:
            - name: NODE
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: TOKEN
              valueFrom: {secretKeyRef: {name: meshkv-join, key: token}}
            - name: MESHKV_JOIN
              value: $(TOKEN)@meshkv
            - name: MESHKV_CERT_ADDR
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            - name: MESHKV_DATA_DIR
              valueFrom: {configMapKeyRef: {name: meshkv-agent, key: dataDir}}
            - {name: TMPDIR, value: /data}
          ports:
            - {name: api, containerPort: 7951, hostPort: 7951, protocol: TCP}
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
          resources:
            requests: {cpu: 20m, memory: 64Mi}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
      volumes:
        - name: data
          hostPath: {path: /var/lib/meshkv-agent, type: DirectoryOrCreate}
