{{/*
Fails if the upgrade would stop a ready pod while another pod is down, or would replace pods one at a time that cannot
share a cluster with this release. Takes `root`, and the `checksum` of the rollout.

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
{{- $installed := dig "metadata" "labels" "app.kubernetes.io/version" .root.Chart.AppVersion $live -}}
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
  {{- if and $isReady $isRolling (semverCompare "<0.15.0-0" $installed) -}}
    {{- $steps := printf "Upgrade with --set updateStrategy=OnDelete, run `kubectl -n %s delete pod -l app.kubernetes.io/name=rollcall,app.kubernetes.io/instance=%s`, and return to RollingUpdate when the pods are ready" $namespace $.root.Release.Name -}}
    {{- fail (printf "release %s cannot share a cluster with %s, so all pods must restart together. %s" $installed $.root.Chart.AppVersion $steps) -}}
  {{- else if and $isReady $down (or $isRolling $isRemoved) -}}
    {{- $advice := "If the repair needs other values, keep the replicas, upgrade with --set updateStrategy=OnDelete and delete those pods" -}}
    {{- fail (printf "this upgrade would stop %s while other pods are not ready: %s. Repair them first. %s" $podName (join ", " $down) $advice) -}}
  {{- else if not (or $isReady $isRemoved) -}}
    {{- $down = append $down $podName -}}
  {{- end -}}
{{- end -}}
{{- end -}}
