{{- include "muster.resolveValues" . -}}
{{- /* An earlier Kubernetes has no admission policies, and does not need this one. */ -}}
{{- if and .Values.upgrade.guard (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) -}}
{{- $name := include "muster.name" . -}}
{{- $policy := printf "%s.%s" .Release.Namespace $name -}}
{{- /*
Once the last binding with a StatefulSet as its parameter is deleted, the API server stops watching StatefulSets until it
restarts (kubernetes/kubernetes#130887). A policy that is installed again would judge by outdated objects.
*/ -}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false" -}}
{{- $_ := set $keep "argocd.argoproj.io/compare-options" "IgnoreExtraneous" -}}
{{- $metadata := omit (include "muster.metadata" (list . $policy dict $keep) | fromYaml) "namespace" -}}
# From Kubernetes 1.37, the controller updates every unready pod at once. While a wrong value has stopped a rollout,
# one brief failure would thus give that value to all pods. This policy refuses the controller's deletion.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    objectSelector:
      matchLabels:
        {{- include "muster.selectorLabels" . | nindent 8 }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
  matchConditions:
    - name: by-controller
      expression: >-
        request.userInfo.username in
        ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
  variables:
    # The API server sets this field only if the controller has the new rule. The earlier rule deletes a broken
    # old pod only when the pods above it work, which must stay possible.
    - name: hasNewRule
      expression: params.spec.updateStrategy.?rollingUpdate.?maxUnavailable.hasValue()
    # The controller replaces all broken pods in its first pass after a correction or a rollback, before it has
    # written the status of the new generation.
    - name: isRolloutWaiting
      expression: >-
        params.status.observedGeneration == params.metadata.generation
        && params.status.updateRevision != params.status.currentRevision
        && params.status.?updatedReplicas.orValue(0) > 0
        && params.status.?availableReplicas.orValue(0) < params.spec.replicas
    - name: isOldPod
      expression: >-
        oldObject.status.phase == 'Running'
        && oldObject.metadata.labels['controller-revision-hash'] != params.status.updateRevision
        && int(oldObject.metadata.labels['apps.kubernetes.io/pod-index']) < params.spec.replicas
  validations:
    - expression: "!(variables.hasNewRule && variables.isRolloutWaiting && variables.isOldPod)"
      message: >-
        the rollout waits for an unavailable pod, so this pod keeps its last good revision;
        if the new revision is correct, delete the pod yourself
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  {{- toYaml $metadata | nindent 2 }}
spec:
  policyName: {{ $policy }}
  paramRef: {name: {{ $name }}, namespace: {{ quote .Release.Namespace }}, parameterNotFoundAction: Allow}
  validationActions: [Deny]
{{- end }}
