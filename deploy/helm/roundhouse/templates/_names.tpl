{{- define "roundhouse.name" -}}
{{- if contains .Chart.Name .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-{{ .Chart.Name }}{{ end }}
{{- end }}

{{- define "roundhouse.labels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "roundhouse.peers" -}}
{{ include "roundhouse.name" . }}-peers.{{ .Release.Namespace }}.svc
{{- end }}

{{- /*
The chart renders no secret, because a random value would change with each `helm template`, and `helm rollback` would bring back a
value that was read from the cluster.
*/}}
{{- define "roundhouse.usesDefaultSecret" -}}
{{- if not (or .Values.tls.secretName .Values.access.secretName) }}true{{ end }}
{{- end }}

{{- define "roundhouse.usesPassword" -}}
{{- if and (include "roundhouse.usesDefaultSecret" .) (not .Values.settings.TRUSTED_NETWORKS) }}true{{ end }}
{{- end }}

{{- /* The secret with the peer secret and an admin's password. Empty if certificates alone authenticate. */}}
{{- define "roundhouse.credentials" -}}
{{- if include "roundhouse.usesDefaultSecret" . }}{{ include "roundhouse.name" . }}-credentials{{ else }}{{ .Values.access.secretName }}{{ end }}
{{- end }}

{{- define "roundhouse.createSecret" -}}
kubectl -n {{ .Release.Namespace }} create secret generic {{ include "roundhouse.credentials" . }} --from-literal=user=default --from-literal=password="$(openssl rand -hex 16)" --from-literal=peer-secret="$(openssl rand -hex 16)"
{{- end }}

{{- define "roundhouse.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{- define "roundhouse.user" -}}
runAsNonRoot: true
runAsUser: 1000
fsGroup: 1000
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{- define "roundhouse.rights" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- define "roundhouse.mounts" -}}
- { name: tmp, mountPath: /tmp }
{{- if .Values.tls.secretName }}
- { name: tls, mountPath: /tls, readOnly: true }
{{- end }}
{{- if .Values.access.secretName }}
- { name: access, mountPath: /access, readOnly: true }
{{- end }}
{{- end }}

{{- define "roundhouse.volumes" -}}
- { name: tmp, emptyDir: {} }
{{- with .Values.tls.secretName }}
- { name: tls, secret: { secretName: {{ quote . }} } }
{{- end }}
{{- with .Values.access.secretName }}
- { name: access, secret: { secretName: {{ quote . }} } }
{{- end }}
{{- end }}

{{- /* Where and as whom every pod of the chart runs. */}}
{{- define "roundhouse.pod" -}}
# Service variables, such as HTTP_PORT for a service named `http`, are no settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext: {{- include "roundhouse.user" . | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The variables with which the CLI logs in as an admin. */}}
{{- define "roundhouse.adminPassword" -}}
{{- with include "roundhouse.credentials" . }}
- name: ROUNDHOUSE_USER
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: user, optional: true } }
- name: ROUNDHOUSE_PASSWORD
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: password, optional: true } }
{{- end }}
{{- end }}

{{- /* The specification of a pod that runs the CLI as an admin. The caller appends the container's command. */}}
{{- define "roundhouse.cliPod" -}}
restartPolicy: Never
{{ include "roundhouse.pod" . }}
volumes: {{- include "roundhouse.volumes" . | nindent 2 }}
containers:
  - name: cli
    image: {{ include "roundhouse.image" . }}
    imagePullPolicy: {{ .Values.image.pullPolicy }}
    env:
      - { name: ROUNDHOUSE_NODE, value: '{{ include "roundhouse.name" . }}:{{ .Values.service.port }}' }
      {{- if .Values.tls.secretName }}
      - { name: TLS_CERT_PATH, value: /tls/admin.crt }
      - { name: TLS_KEY_PATH, value: /tls/admin.key }
      - { name: TLS_CA_PATH, value: /tls/ca.crt }
      {{- end }}
      {{- include "roundhouse.adminPassword" . | nindent 6 }}
    {{- /* With the nodes' requests, it would fit on no machine that is sized for one node. A quota can require all four values. */}}
    {{- $small := dict "requests" (dict "cpu" "100m" "memory" "128Mi") "limits" (dict "cpu" "500m" "memory" "512Mi") }}
    resources: {{- toYaml (.Values.cliResources | default $small) | nindent 6 }}
    securityContext: {{- include "roundhouse.rights" . | nindent 6 }}
    volumeMounts: {{- include "roundhouse.mounts" . | nindent 6 }}
{{- end }}

{{- /* Whether nodes must query Kubernetes for their machine's zone. From 1.35, pods have it as a label. */}}
{{- define "roundhouse.asksForZone" -}}
{{- if and (.Values.rbac).create (semverCompare "<1.35-0" .Capabilities.KubeVersion.Version) (has .Values.settings.ZONE (list nil "")) }}true{{ end }}
{{- end }}

{{- define "roundhouse.hasAccount" -}}
{{- if or (include "roundhouse.asksForZone" .) (.Values.serviceAccount).annotations }}true{{ end }}
{{- end }}

{{- /*
Takes { name, replicas, pods }. Prints the lowest pod that is missing or not ready while a higher one is ready. A rolling update
starts at the highest pod, so it would then take down a second one.
*/}}
{{- define "roundhouse.unreadyBelowReady" -}}
{{- $ready := dict }}
{{- range $pod := .pods }}
{{- range ($pod.status).conditions }}
{{- if and (eq .type "Ready") (eq .status "True") }}{{ $_ := set $ready $pod.metadata.name true }}{{ end }}
{{- end }}
{{- end }}
{{- $unready := "" }}
{{- $found := "" }}
{{- range until (int .replicas) }}
{{- $pod := printf "%s-%d" $.name . }}
{{- if hasKey $ready $pod }}{{ $found = $unready }}{{ else if not $unready }}{{ $unready = $pod }}{{ end }}
{{- end }}
{{- $found }}
{{- end }}
