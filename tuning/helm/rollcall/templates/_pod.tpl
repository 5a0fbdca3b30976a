{{/* The template of the pods. */}}
{{- define "rollcall.pod" -}}
{{- $name := include "rollcall.name" . -}}
{{- $access := include "rollcall.access" . | fromJson -}}
metadata:
  labels:
    {{- include "rollcall.selector" . | nindent 4 }}
    {{- with .Values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  annotations:
    checksum/config: {{ .Values.config | sha256sum | quote }}
    {{- with .Values.podAnnotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      {{- if .Values.ioUring.enabled }}
      type: Localhost
      localhostProfile: {{ .Values.ioUring.seccompProfile | quote }}
      {{- else }}
      type: RuntimeDefault
      {{- end }}
  topologySpreadConstraints:
    - topologyKey: topology.kubernetes.io/zone
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.zones }}
      labelSelector:
        matchLabels: {{- include "rollcall.selector" . | nindent 10 }}
    - topologyKey: kubernetes.io/hostname
      maxSkew: 1
      whenUnsatisfiable: {{ .Values.spread.hosts }}
      labelSelector:
        matchLabels: {{- include "rollcall.selector" . | nindent 10 }}
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
  affinity: {{- include "rollcall.affinity" . | nindent 4 }}
  {{- with .Values.priorityClassName }}
  priorityClassName: {{ . | quote }}
  {{- end }}
  containers:
    - name: rollcall
      image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion | toString) | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [--config, /etc/rollcall/config/rollcall.toml]
      env:
        - name: ROLLCALL__NODE__NAME
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        - name: ROLLCALL__NODE__FAILURE_DOMAIN
          valueFrom:
            fieldRef:
              fieldPath: {{ printf "metadata.labels['%s']" .Values.zoneLabel | quote }}
        {{- $host := printf "$(ROLLCALL__NODE__NAME).%s" (include "rollcall.podDomain" .) }}
        {{- /* The data directory is below the volume's root, so that the node can make it private. */}}
        {{- $variables := dict
          "ROLLCALL__NODE__ADVERTISE" $host
          "ROLLCALL__NODE__ROLES" "auto"
          "ROLLCALL__NODE__DATA_DIR" "/var/lib/rollcall/data"
          "ROLLCALL__CLUSTER__NAME" $name
          "ROLLCALL__CLUSTER__META" (include "rollcall.metaNodes" .)
          "ROLLCALL__CLUSTER__ADVERTISE" $host
          "ROLLCALL__CLUSTER__SECRET_FILE" "/etc/rollcall/secrets/cluster-secret"
          "CREDENTIALS_DIRECTORY" "/etc/rollcall/secrets"
          "ROLLCALL__ADMIN__TOKEN_FILE" "/etc/rollcall/secrets/admin-token"
          "ROLLCALL__ADMIN__HOST_NAMES" (include "rollcall.hostNames" .)
          "ROLLCALL__ACCESS__OPEN" $access.open
        }}
        {{- if $access.firstUser }}
        {{- $_ := set $variables "ROLLCALL__ACCESS__FIRST_PASSWORD_FILE" (include "rollcall.passwordFile" .) }}
        {{- end }}
        {{- range $key, $value := .Values.env }}
        {{- $_ := set $variables $key $value }}
        {{- end }}
        {{- range $key, $value := $variables }}
        - name: {{ $key }}
          {{- /* `quote` would write a large number with an exponent. */}}
          value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}
        {{- end }}
      ports:
        - { name: bolt, containerPort: 9600 }
        - { name: http, containerPort: 9603 }
        - { name: links, containerPort: 9614 }
        - { name: http-meta, containerPort: 9615 }
        - { name: http-data, containerPort: 9622 }
        - { name: nacos-http, containerPort: 8848 }
        - { name: nacos-grpc, containerPort: 9848 }
      # Allows ten minutes for the replay of the journal.
      startupProbe:
        httpGet: { path: /livez, port: http }
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 300
      livenessProbe:
        httpGet: { path: /livez, port: http }
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      readinessProbe:
        httpGet: { path: /readyz/replicated, port: http }
        periodSeconds: 2
        timeoutSeconds: 2
        failureThreshold: 3
      resources: {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: data, mountPath: /var/lib/rollcall }
        - { name: config, mountPath: /etc/rollcall/config, readOnly: true }
        - { name: secrets, mountPath: /etc/rollcall/secrets, readOnly: true }
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: config
      configMap:
        name: {{ $name }}
    - name: secrets
      secret:
        secretName: {{ .Values.existingSecret | default $name | quote }}
        # 0440
        defaultMode: 288
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}
