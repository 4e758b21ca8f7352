{{- if .Values.monitoring.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "roundhouse.name" . }}
  labels:
    {{- include "roundhouse.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  # The alert rules expect this job name.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "roundhouse.labels" . | nindent 6 }}
      roundhouse/for: clients
  endpoints:
    - port: roundhouse
      path: /metrics
      interval: {{ .Values.monitoring.interval }}
      {{- /* With TLS, the admin certificate authenticates the scrape. */}}
      {{- with .Values.monitoring.secretName | default (and (not .Values.tls.secretName) (include "roundhouse.credentials" .)) }}
      basicAuth:
        username: { name: {{ quote . }}, key: user }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ quote . }}, key: ca.crt } }
        cert: { secret: { name: {{ quote . }}, key: admin.crt } }
        keySecret: { name: {{ quote . }}, key: admin.key }
        serverName: {{ include "roundhouse.name" $ }}
      {{- end }}
{{- end }}
{{- with .Values.monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "roundhouse.name" $ }}
  labels:
    {{- include "roundhouse.labels" $ | nindent 4 }}
    {{- with $.Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- fromYaml . | toYaml | nindent 2 }}
{{- end }}
