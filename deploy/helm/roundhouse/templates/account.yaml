{{- if include "roundhouse.hasAccount" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "roundhouse.name" . }}
  labels: {{- include "roundhouse.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
