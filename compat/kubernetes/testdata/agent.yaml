# examples/agent as identical replicas without disks. The Secret "ca" has the CA's authority.pem.
apiVersion: v1
kind: Service
metadata: {name: peers}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: agent}
  ports: [{name: mesh, port: 7950}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: agent}
spec:
  replicas: 3
  selector: {matchLabels: {app: agent}}
  template:
    metadata: {labels: {app: agent}}
    spec:
      containers:
        - name: agent
          image: localhost/agent:example
          env:
            - {name: CA_FILE, value: /ca/authority.pem}
            - {name: PEERS, value: "peers:7950"}
          volumeMounts:
            - {name: ca, mountPath: /ca}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: ca, secret: {secretName: ca}}
        - {name: tmp, emptyDir: {}}
