apiVersion: v2
name: muster
description: A highly available enterprise server for fleets of Pachyderm clusters
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.29.0-0"
keywords: [pachyderm, license, oidc, raft]
annotations:
  artifacthub.io/category: security
  artifacthub.io/license: Apache-2.0
