{{- $name := include "rollcall.name" . -}}
# Gives each pod a DNS name. The pods must find each other before any of them is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    app.kubernetes.io/component: nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - { name: links, port: 9614, targetPort: links }
    - { name: http, port: 9603, targetPort: http }
    - { name: bolt, port: 9600, targetPort: bolt }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "rollcall.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  # The last node standing is not ready, but it still serves its clients.
  publishNotReadyAddresses: true
  selector: {{- include "rollcall.selector" . | nindent 4 }}
  ports:
    - { name: bolt, port: 9600, targetPort: bolt }
    - { name: http, port: 9603, targetPort: http }
    - { name: nacos-http, port: 8848, targetPort: nacos-http }
    - { name: nacos-grpc, port: 9848, targetPort: nacos-grpc }
