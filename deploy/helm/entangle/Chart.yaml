apiVersion: v2
name: entangle
description: The operator of Entangle, an S3 store that spans regions
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
