{{/*
Fails if the upgrade would stop a ready pod while another pod is down. Takes `root`, and the `checksum` of the rollout.

The controller replaces pods from the highest ordinal down and waits for each, but ignores the pods below it. A pod that is
down is therefore harmless only above all ready pods, which is where a bad image stops a rollout.
*/}}
{{- define "rollcall.checkUpdate" -}}
{{- $name := include "rollcall.name" .root -}}
{{- $namespace := .root.Release.Namespace -}}
{{- $replicas := int .root.Values.replicas -}}
{{- $live := lookup "apps/v1" "StatefulSet" $namespace $name -}}
{{- $isChanged := ne .checksum (dig "metadata" "annotations" "checksum/rollout" "" $live) -}}
{{- $isRolling := and $isChanged (ne (toString .root.Values.updateStrategy) "OnDelete") -}}
{{- $down := list -}}
{{- range $ordinal := until (int (dig "spec" "replicas" 0 $live)) -}}
  {{- $podName := printf "%s-%d" $name $ordinal -}}
  {{- $pod := lookup "v1" "Pod" $namespace $podName -}}
  {{- $isRemoved := ge $ordinal $replicas -}}
  {{- $isReady := false -}}
  {{- range dig "status" "conditions" list $pod -}}
    {{- if and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp) -}}
      {{- $isReady = true -}}
    {{- end -}}
  {{- end -}}
  {{- if and $isReady $down (or $isRolling $isRemoved) -}}
    {{- $advice := "If the repair needs other values, keep the replicas, upgrade with --set updateStrategy=OnDelete and delete those pods" -}}
    {{- fail (printf "this upgrade would stop %s while other pods are not ready: %s. Repair them first. %s" $podName (join ", " $down) $advice) -}}
  {{- else if not (or $isReady $isRemoved) -}}
    {{- $down = append $down $podName -}}
  {{- end -}}
{{- end -}}
{{- end -}}
