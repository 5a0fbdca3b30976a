{{- if (.Values.admissionPolicy).enabled }}
{{- $name := include "rollcall.name" . }}
{{- $policy := printf "%s.%s" $name .Release.Namespace }}
# Pauses a rollout while a pod is down. The StatefulSet controller ignores the disruption budget, and retries a refused deletion.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels: {{- include "rollcall.labels" . | nindent 4 }}
spec:
  paramKind: { apiVersion: apps/v1, kind: StatefulSet }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ .Release.Namespace | quote }} }
    objectSelector:
      matchLabels: {{- include "rollcall.selector" . | nindent 8 }}
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE] }
  matchConditions:
    - name: by-the-controller
      expression: >-
        request.userInfo.username in ['system:serviceaccount:kube-system:statefulset-controller', 'system:kube-controller-manager']
    - name: of-a-ready-pod
      expression: has(oldObject.status.conditions) && oldObject.status.conditions.exists(it, it.type == 'Ready' && it.status == 'True')
  validations:
    - message: another pod of the cluster is not ready
      expression: >-
        params.spec.replicas == 0 || has(params.status.readyReplicas) &&
        params.status.readyReplicas >= params.spec.replicas && params.status.readyReplicas >= params.status.replicas
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels: {{- include "rollcall.labels" . | nindent 4 }}
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    name: {{ $name }}
    namespace: {{ .Release.Namespace | quote }}
    parameterNotFoundAction: Allow
{{- end }}
