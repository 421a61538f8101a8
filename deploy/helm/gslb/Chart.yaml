apiVersion: v2
name: gslb
description: A global server load balancer for Kubernetes clusters and virtual machines
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.27.0-0"
