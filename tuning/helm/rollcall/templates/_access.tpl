{{/*
Decides who may connect. Returns JSON with `open`, the value of `[access] open`, and `firstUser`, whether the nodes create
one with the password in the Secret.

A first password makes a node refuse clients without a key, so only a new installation gets one.
*/}}
{{- define "rollcall.access" -}}
{{- $name := include "rollcall.name" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $env := .Values.env | default dict -}}
{{- $live := (lookup "apps/v1" "StatefulSet" $namespace $name) -}}
{{- $secret := (lookup "v1" "Secret" $namespace (.Values.existingSecret | default $name)) -}}
{{- $access := dict "open" "" "firstUser" false -}}
{{- $hasOwnPassword := or (hasKey $env "ROLLCALL__ACCESS__FIRST_PASSWORD") (hasKey $env "ROLLCALL__ACCESS__FIRST_PASSWORD_FILE") (regexMatch "(?m)^[^#\\n]*first_password" .Values.config) -}}
{{- if not (kindIs "invalid" .Values.open) -}}
  {{- $_ := set $access "open" (join "," .Values.open) -}}
{{- else if or $hasOwnPassword (hasKey $env "ROLLCALL__ACCESS__OPEN") -}}
  {{- /* The values decide in another way. */ -}}
{{- else if $live -}}
  {{- range (first $live.spec.template.spec.containers).env -}}
    {{- if eq .name "ROLLCALL__ACCESS__OPEN" -}}
      {{- $_ := set $access "open" (.value | default "") -}}
    {{- else if eq (.value | default "") (include "rollcall.passwordFile" $) -}}
      {{- $_ := set $access "firstUser" true -}}
    {{- end -}}
  {{- end -}}
{{- else if dig "data" "first-password" "" $secret -}}
  {{- $_ := set $access "firstUser" true -}}
{{- else if or .Release.IsUpgrade (and $secret (not .Values.existingSecret)) -}}
  {{- /* `helm uninstall` keeps the Secret and the volumes. A registry that has had a key stays closed. */ -}}
  {{- $_ := set $access "open" "bolt,nacos" -}}
{{- else if $secret -}}
  {{- fail (printf "the Secret %s has no key first-password: add it to require logins, or set open={bolt,nacos} to allow clients without one" .Values.existingSecret) -}}
{{- else -}}
  {{- $_ := set $access "firstUser" true -}}
{{- end -}}
{{- toJson $access -}}
{{- end -}}

{{- define "rollcall.passwordFile" -}}
/etc/rollcall/secrets/first-password
{{- end -}}
