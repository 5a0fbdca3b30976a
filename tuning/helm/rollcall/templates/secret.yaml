{{- if not .Values.existingSecret }}
{{- $name := include "rollcall.name" . }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "rollcall.labels" . | nindent 4 }}
  annotations:
    # The volumes outlive the release, and their access keys are derived from the cluster secret.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- $keys := list "cluster-secret" "admin-token" }}
  {{- if or (include "rollcall.access" . | fromJson).firstUser (hasKey $stored "first-password") }}
  {{- $keys = append $keys "first-password" }}
  {{- end }}
  {{- range $keys }}
  {{ . }}: {{ get $stored . | default (randAlphaNum 48 | b64enc) | quote }}
  {{- end }}
  {{- /* Only a new installation gets a key, because its backups cannot be restored without it. */}}
  {{- $encryption := pick $stored "encryption.key" "previous-encryption.key" }}
  {{- if not $stored }}
  {{- $encryption = dict "encryption.key" (randAlphaNum 48 | sha256sum | b64enc) }}
  {{- end }}
  {{- range $name, $value := $encryption }}
  {{ $name }}: {{ $value | quote }}
  {{- end }}
{{- end }}
