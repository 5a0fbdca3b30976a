{{- $name := include "rollcall.name" . -}}
{{- $pod := include "rollcall.pod" . -}}
{{- $strategy := .Values.updateStrategy | default "RollingUpdate" -}}
{{- $checksum := print $strategy (fromYaml $pod | toJson) | sha256sum -}}
{{- include "rollcall.checkUpdate" (dict "root" . "checksum" $checksum) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rollcall.labels" . | nindent 4 }}
  annotations:
    # The next upgrade compares it to find out whether it restarts the pods.
    checksum/rollout: {{ $checksum | quote }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.replicas }}
  # No pod is ready before the meta nodes have formed the cluster, so they must start together.
  podManagementPolicy: Parallel
  # One pod at a time. The readiness probe passes only when the replicas of the restarted pod are back.
  updateStrategy:
    type: {{ $strategy }}
  selector:
    matchLabels: {{- include "rollcall.selector" . | nindent 6 }}
  template: {{- $pod | nindent 4 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
