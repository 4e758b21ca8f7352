{{- /* Drains the nodes that an upgrade to fewer replicas will remove. */}}
{{- $name := include "roundhouse.name" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $set }}
{{- if gt (int $set.spec.replicas) (int .Values.replicas) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-leave
  labels: { app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext: {{- include "roundhouse.user" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: leave
          # Uses the running image, because the upgrade may also change the image.
          image: {{ (first $set.spec.template.spec.containers).image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - sh
            - -c
            - |
              for node; do
                known=$(roundhouse nodes -o json) || exit 1
                case $known in *"\"$node\""*) roundhouse leave "$node" || exit 1 ;; esac
              done
            - leave
            {{- range untilStep (sub (int $set.spec.replicas) 1 | int) (sub (int .Values.replicas) 1 | int) -1 }}
            - {{ $name }}-{{ . }}
            {{- end }}
          env:
            - { name: ROUNDHOUSE_NODE, value: '{{ $name }}:{{ .Values.service.port }}' }
            {{- if .Values.tls.secretName }}
            - { name: TLS_CERT_PATH, value: /tls/admin.crt }
            - { name: TLS_KEY_PATH, value: /tls/admin.key }
            - { name: TLS_CA_PATH, value: /tls/ca.crt }
            {{- end }}
            {{- with include "roundhouse.credentials" . }}
            - name: ROUNDHOUSE_USER
              valueFrom: { secretKeyRef: { name: {{ quote . }}, key: user, optional: true } }
            - name: ROUNDHOUSE_PASSWORD
              valueFrom: { secretKeyRef: { name: {{ quote . }}, key: password, optional: true } }
            {{- end }}
          securityContext: {{- include "roundhouse.rights" . | nindent 12 }}
          volumeMounts: {{- include "roundhouse.mounts" . | nindent 12 }}
      volumes: {{- include "roundhouse.volumes" . | nindent 8 }}
{{- end }}
{{- end }}
