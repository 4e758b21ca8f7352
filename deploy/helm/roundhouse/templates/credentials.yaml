{{- if include "roundhouse.generatesCredentials" . }}
{{- $name := include "roundhouse.credentials" . }}
{{- $existing := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
# Generated once. An upgrade keeps the values, and the secret outlives the release as the volumes do.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "roundhouse.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  # Redis clients log in as this user if they send only a password.
  user: {{ $existing.user | default (b64enc "default") | quote }}
  {{- range list "password" "salt" "peer-secret" }}
  {{ . }}: {{ get $existing . | default (randAlphaNum 32 | b64enc) | quote }}
  {{- end }}
{{- end }}
