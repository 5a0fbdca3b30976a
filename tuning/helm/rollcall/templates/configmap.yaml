apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rollcall.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rollcall.labels" . | nindent 4 }}
data:
  rollcall.toml: {{ .Values.config | toJson }}
