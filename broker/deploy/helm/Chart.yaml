apiVersion: v2
name: ringlog
description: A message broker for Kafka clients
type: application
version: 0.7.0
appVersion: "0.7.0"
# A node takes its id from the pod's label apps.kubernetes.io/pod-index, which came with 1.28.
kubeVersion: ">=1.28.0-0"
