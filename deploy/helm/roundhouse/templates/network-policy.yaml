{{- if dig "enabled" true (.Values.networkPolicy | default dict) }}
{{- $from := (.Values.networkPolicy).from }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "roundhouse.name" . }}
  labels: {{- include "roundhouse.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "roundhouse.labels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        # The pods of this namespace, which include the nodes and the job that drains them.
        - podSelector: {}
        {{- if .Values.monitoring.enabled }}
        - namespaceSelector: {}
          podSelector: { matchLabels: { app.kubernetes.io/name: prometheus } }
        {{- end }}
        {{- with $from }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- if and (ne .Values.service.type "ClusterIP") (not $from) }}
    # The service is meant to be reached from outside.
    - ports: [{ port: roundhouse }]
    {{- end }}
{{- end }}
