{{- /* `helm test` logs in through the service, and waits until all nodes are up and every shard has its voters in sync. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "roundhouse.name" . }}-test
  labels: { app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "roundhouse.cliPod" . | nindent 2 }}
      command: [sh, -c, 'roundhouse health --wait --nodes {{ .Values.replicas }} && roundhouse status']
