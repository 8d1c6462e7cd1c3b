apiVersion: v2
name: muster-agent
description: Applies Muster's access policies, locks and licenses to one Pachyderm cluster
type: application
version: 0.14.0
appVersion: 0.14.0
kubeVersion: ">=1.29.0-0"
keywords: [pachyderm, rbac, agent]
annotations:
  artifacthub.io/category: security
  artifacthub.io/license: Apache-2.0
