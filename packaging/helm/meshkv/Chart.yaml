apiVersion: v2
name: meshkv
description: A secured meshkv cluster, with servers on persistent volumes and an agent on every Kubernetes node
type: application
version: 0.6.0
kubeVersion: ">=1.25.0-0"
