{{/* The name of the StatefulSet. Its pods' labels add 11 characters, and may have 63. */}}
{{- define "rollcall.name" -}}
{{- $name := ternary .Release.Name (printf "%s-rollcall" .Release.Name) (contains "rollcall" .Release.Name) -}}
{{- $name | replace "." "-" | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "rollcall.podDomain" -}}
{{- printf "%s-nodes.%s.svc.%s" (include "rollcall.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- define "rollcall.selector" -}}
app.kubernetes.io/name: rollcall
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "rollcall.labels" -}}
{{ include "rollcall.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{/* The value of `[cluster] meta`. It does not depend on the number of replicas, so scaling restarts no pod. */}}
{{- define "rollcall.metaNodes" -}}
{{- $count := int .Values.metaNodes -}}
{{- if not (has $count (list 1 3 5 7 9)) -}}
{{- fail "metaNodes must be 1, 3, 5, 7 or 9" -}}
{{- end -}}
{{- $replicas := int .Values.replicas -}}
{{- if and (ne $replicas 0) (lt $replicas $count) -}}
{{- fail "replicas must be at least metaNodes, or 0 to stop the cluster" -}}
{{- end -}}
{{- $hosts := list -}}
{{- range until $count -}}
{{- $hosts = append $hosts (printf "%s-%d.%s" (include "rollcall.name" $) . (include "rollcall.podDomain" $)) -}}
{{- end -}}
{{- join "," $hosts -}}
{{- end -}}

{{/* The names under which the console and the admin API accept requests without credentials. */}}
{{- define "rollcall.hostNames" -}}
{{- $name := include "rollcall.name" . -}}
{{- $inNamespace := printf "%s.%s" $name .Release.Namespace -}}
{{- join "," (list $name $inNamespace (printf "%s.svc" $inNamespace) (printf "%s.svc.%s" $inNamespace .Values.clusterDomain)) -}}
{{- end -}}

{{/*
The value `affinity`, plus a preference for hosts without a pod of this release. The spread constraints are not enough: the
scheduler ignores all soft constraints for a host that lacks the label of one, such as the zone.
*/}}
{{- define "rollcall.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $key := "preferredDuringSchedulingIgnoredDuringExecution" -}}
{{- $selector := dict "matchLabels" (include "rollcall.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- $terms := append (get $anti $key | default list) (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- toYaml (set $affinity "podAntiAffinity" (set $anti $key $terms)) -}}
{{- end -}}
