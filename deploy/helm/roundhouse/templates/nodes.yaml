{{- $name := include "roundhouse.name" . }}
{{- $peers := include "roundhouse.peers" . }}
{{- $seeds := list }}
{{- range until (min 3 (int .Values.replicas) | int) }}
{{- $seeds = append $seeds (printf "%s-%d.%s:8080" $name . $peers) }}
{{- end }}
{{- $service := printf "%s.%s" $name .Release.Namespace }}
{{- $domain := .Values.clusterDomain | default "cluster.local" }}
{{- $hosts := list $name $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service $domain) (printf ".%s.%s" $peers $domain) }}
{{- /* With --reuse-values, values that are newer than the release are absent. */}}
{{- $waitSeconds := dig "waitSeconds" 3600 (.Values.rollout | default dict) | int }}
{{- $backups := (.Values.backup).volume }}
{{- $bucket := (.Values.backup).bucket | default dict }}
{{- $backupKey := (.Values.backup).keySecretName }}
{{- if and $backups $bucket.url }}
{{- fail "backup.volume and backup.bucket.url exclude each other" }}
{{- end }}
{{- if and $backupKey (not (or $backups $bucket.url .Values.settings.BACKUP_DIR)) }}
{{- fail "backup.keySecretName has no effect without backup.volume or backup.bucket.url" }}
{{- end }}
{{- if and .Values.settings.TRUSTED_NETWORKS .Values.tls.secretName (not .Values.access.secretName) }}
{{- fail "settings.TRUSTED_NETWORKS has no effect with tls.secretName, because every caller needs a certificate: remove it" }}
{{- end }}
{{- /* Even with externalTrafficPolicy Local, a load balancer that proxies has an address of its own, which can be in the pod network. */}}
{{- if and .Values.settings.TRUSTED_NETWORKS (ne .Values.service.type "ClusterIP") }}
{{- fail (printf "settings.TRUSTED_NETWORKS would admit every client of a %s service, because they arrive from addresses inside the cluster: remove it and use passwords, or set service.type=ClusterIP (docs/operations/kubernetes.md)" .Values.service.type) }}
{{- end }}
{{- $credentials := include "roundhouse.credentials" . }}
{{- $usesDefaultSecret := include "roundhouse.usesDefaultSecret" . }}
{{- $hasPassword := include "roundhouse.usesPassword" . }}
{{- /* Without a cluster, as in `helm template`, even the list is absent. */}}
{{- $podList := lookup "v1" "Pod" .Release.Namespace "" }}
{{- if and $podList $usesDefaultSecret (not (lookup "v1" "Secret" .Release.Namespace $credentials)) }}
{{- fail (printf "the secret %s does not exist: set access.secretName or tls.secretName, or create it with: %s" $credentials (include "roundhouse.createSecret" .)) }}
{{- end }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $running $hasPassword }}
{{- $isOpen := true }}
{{- range (first $running.spec.template.spec.containers).env }}
{{- if has .name (list "PEER_SECRET_FILE" "TLS_CA_PATH") }}{{ $isOpen = false }}{{ end }}
{{- end }}
{{- if $isOpen }}
{{- fail "the running nodes and their clients have no credentials, and a password would lock them out: set settings.TRUSTED_NETWORKS to the pod network, such as 10.244.0.0/16, with a service of the type ClusterIP, and switch to the password afterward (docs/operations/kubernetes.md)" }}
{{- end }}
{{- end }}
{{- if and $running (not (.Values.rollout).force) }}
{{- $kept := min (int $running.spec.replicas) (int .Values.replicas) }}
{{- with include "roundhouse.unreadyBelowReady" (dict "name" $name "replicas" $kept "pods" $podList.items) }}
{{- fail (printf "pod %s is not ready, so a rolling update would take down a second pod; wait for it, or set rollout.force=true" .) }}
{{- end }}
{{- end }}
{{- /* An empty setting is unset. Null is too, but with --reuse-values, Helm replaces it with the earlier value. */}}
{{- $given := dict }}
{{- range $key, $value := .Values.settings }}
{{- if not (has $value (list nil "")) }}{{ $_ := set $given $key $value }}{{ end }}
{{- end }}
{{- $settings := dict
  "PORT" "8080"
  "DATA_DIR" "/data/node"
  "ADVERTISE_ADDR" (printf "$(NODE_ID).%s:8080" $peers)
  "BOOTSTRAP" (printf "%s-0" $name)
  "SEED" (join "," $seeds)
  "CLUSTER_DNS" (printf "%s:8080" $peers)
  "AFTER_LEAVE" "stay"
  "HTTP_ALLOWED_HOST" (join "," $hosts)
}}
{{- with .Values.shardCount }}
{{- $_ := set $settings "SHARD_COUNT" . }}
{{- end }}
{{- if $backups }}
{{- $_ := set $settings "BACKUP_DIR" "/backups" }}
{{- end }}
{{- range $key, $value := dict "BACKUP_DIR" $bucket.url "AWS_REGION" $bucket.region "AWS_ENDPOINT_URL" $bucket.endpoint }}
{{- if $value }}{{ $_ := set $settings $key $value }}{{ end }}
{{- end }}
{{- if $backupKey }}
{{- $_ := set $settings "BACKUP_KEY_FILE" "/backup-key/backup.key" }}
{{- end }}
{{- if .Values.tls.secretName }}
{{- /* The CLI reads only TLS_*, and the node prefers the other variables. */}}
{{- $_ := merge $settings (dict "TLS_CERT_PATH" "/tls/admin.crt" "TLS_KEY_PATH" "/tls/admin.key" "TLS_CA_PATH" "/tls/ca.crt") }}
{{- range list "SERVER" "PEER" }}
{{- $_ := set $settings (printf "%s_TLS_CERT_FILE" .) ($given.TLS_CERT_PATH | default "/tls/$(NODE_ID).crt") }}
{{- $_ := set $settings (printf "%s_TLS_KEY_FILE" .) ($given.TLS_KEY_PATH | default "/tls/$(NODE_ID).key") }}
{{- end }}
{{- end }}
{{- if .Values.access.secretName }}
{{- $_ := merge $settings (dict "USERS_FILE" "/access/users" "ACL_POLICY_FILE" "/access/policy.csv" "PEER_SECRET_FILE" "/access/peer-secret") }}
{{- end }}
{{- if $usesDefaultSecret }}
{{- $_ := set $settings "PEER_SECRET_FILE" "/access/peer-secret" }}
{{- end }}
{{- if $hasPassword }}
{{- $_ := set $settings "USERS_FILE" "/tmp/users" }}
{{- end }}
{{- $asksForZone := include "roundhouse.asksForZone" . }}
{{- if $asksForZone }}
{{- $_ := set $settings "CONFIG_FILE" "/tmp/machine.json" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "roundhouse.labels" . | nindent 4 }}
    app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
spec:
  serviceName: {{ $name }}-peers
  replicas: {{ .Values.replicas }}
  # Pods must start together, because none is ready until the others respond. With this policy, a rolling update does not wait
  # for lower pods that are down (kubernetes/kubernetes#96218) and may ignore minReadySeconds (kubernetes/kubernetes#119234).
  # The preStop hook and the readiness probe make up for both.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "roundhouse.labels" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "roundhouse.labels" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: roundhouse
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "roundhouse.pod" . | nindent 6 }}
      {{- if include "roundhouse.hasAccount" . }}
      serviceAccountName: {{ $name }}
      {{- end }}
      # The preStop hook's limit, plus time to transfer leadership.
      terminationGracePeriodSeconds: {{ add $waitSeconds 30 }}
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "roundhouse.labels" $ | nindent 14 }}
        {{- end }}
      {{- if or $asksForZone $hasPassword }}
      initContainers:
      {{- end }}
      {{- if $hasPassword }}
        - name: users
          image: {{ include "roundhouse.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - node
            - --input-type=module
            - --eval
            - |
              import { scryptSync } from 'node:crypto'
              import { writeFileSync } from 'node:fs'
              // Helm has no scrypt. Unlike `roundhouse user add`, this gives all pods the same line, as `status` expects.
              // A salt that others can compute is enough, because the line never leaves the pod, which also has the password.
              const { user, password } = process.env
              const salt = '{{ sha256sum $service | trunc 32 }}'
              const hash = scryptSync(password, Buffer.from(salt, 'base64url'), 32, { N: 2 ** 15, maxmem: 2 ** 26 })
              writeFileSync('/tmp/users', `${user}:scrypt:15:8:1:${salt}:${hash.toString('base64url')}\n`)
          env:
            {{- range list "user" "password" }}
            - name: {{ . }}
              valueFrom: { secretKeyRef: { name: {{ $credentials }}, key: {{ . }} } }
            {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "roundhouse.rights" . | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      {{- end }}
      {{- if $asksForZone }}
        - name: zone
          image: {{ include "roundhouse.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command:
            - node
            - --input-type=module
            - --eval
            - |
              import { readFileSync, writeFileSync } from 'node:fs'
              const response = await fetch(`https://kubernetes.default.svc/api/v1/nodes/${process.env.MACHINE}`, {
                headers: { authorization: `Bearer ${readFileSync('/account/token', 'utf8')}` },
                signal: AbortSignal.timeout(10_000),
              })
              if (!response.ok) throw new Error(await response.text())
              const zone = (await response.json()).metadata.labels['topology.kubernetes.io/zone'] ?? ''
              // The node ID is included because a file without any setting causes a warning.
              writeFileSync('/tmp/machine.json', JSON.stringify({ node_id: process.env.NODE_ID, zone }))
          env:
            - name: NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: MACHINE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            - { name: NODE_EXTRA_CA_CERTS, value: /account/ca.crt }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "roundhouse.rights" . | nindent 12 }}
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: account, mountPath: /account, readOnly: true }
      {{- end }}
      containers:
        - name: roundhouse
          image: {{ include "roundhouse.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          ports:
            - { name: roundhouse, containerPort: 8080 }
          env:
            - name: NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if not (hasKey $given "ZONE") }}
            # From Kubernetes 1.35, pods inherit this label from their machine. Before that, the zone is in CONFIG_FILE.
            - name: ZONE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
            {{- end }}
            {{- if not (hasKey $given "MACHINE") }}
            - name: MACHINE
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- end }}
            {{- if and (dig "limits" "memory" "" (.Values.resources | default dict)) (not (hasKey $given "MEMORY")) }}
            - name: MEMORY
              valueFrom: { resourceFieldRef: { resource: limits.memory } }
            {{- end }}
            {{- if $bucket.secretName }}
            {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
            - name: {{ . }}
              valueFrom: { secretKeyRef: { name: {{ quote $bucket.secretName }}, key: {{ . }} } }
            {{- end }}
            {{- end }}
            # The defaults for the CLI in this container.
            - { name: ROUNDHOUSE_NODE, value: '127.0.0.1:8080' }
            {{- if or $hasPassword .Values.access.secretName }}
            {{- include "roundhouse.adminPassword" . | nindent 12 }}
            {{- end }}
            {{- range $key, $value := mergeOverwrite $settings $given }}
            - { name: {{ $key }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }} }
            {{- end }}
          # A long recovery must not cause a restart.
          startupProbe:
            httpGet: { path: /livez, port: roundhouse{{ if .Values.tls.secretName }}, scheme: HTTPS{{ end }} }
            periodSeconds: 2
            failureThreshold: 900
            terminationGracePeriodSeconds: 30
          livenessProbe:
            httpGet: { path: /livez, port: roundhouse{{ if .Values.tls.secretName }}, scheme: HTTPS{{ end }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            # A hung process ignores SIGTERM, and would otherwise get the pod's long grace period.
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: '/readyz?voters', port: roundhouse{{ if .Values.tls.secretName }}, scheme: HTTPS{{ end }} }
            periodSeconds: 5
            timeoutSeconds: 5
            # Readiness waits for no other pod, so that pods can start together. The next pod's preStop hook waits for this one.
            successThreshold: 3
          lifecycle:
            preStop:
              exec:
                command:
                  - node
                  - --input-type=module
                  - --eval
                  - |
                    import { get } from 'node:{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}'
                    import { text } from 'node:stream/consumers'
                    import { setTimeout as sleep } from 'node:timers/promises'
                    // Keeps the node running while its shards need it for a majority in sync, without the pods whose hooks have let them go.
                    // A node that does not respond is not needed, and neither is any node once this hook runs in all pods that are up.
                    const isNeeded = () => new Promise((resolve, reject) => {
                      // The certificate does not name the loopback address, and nothing secret is sent.
                      const options = { host: '127.0.0.1', port: process.env.PORT, path: '/readyz?peers=terminating', rejectUnauthorized: false }
                      get({ ...options, signal: AbortSignal.timeout(10_000) }, resolve).on('error', reject)
                    }).then(text).then(body => body.includes('[-] peers'), () => false)
                    const deadlineMs = Date.now() + {{ $waitSeconds }} * 1000
                    // The pause is random, because two pods that check at the same moment both fail.
                    while (Date.now() < deadlineMs && (await isNeeded())) await sleep(500 + Math.random() * 1000)
                    // Lets the services remove this pod's endpoint first.
                    await sleep(5000)
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "roundhouse.rights" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- if $backups }}
            - { name: backups, mountPath: /backups }
            {{- end }}
            {{- if $backupKey }}
            - { name: backup-key, mountPath: /backup-key, readOnly: true }
            {{- end }}
            {{- if $usesDefaultSecret }}
            - { name: access, mountPath: /access, readOnly: true }
            {{- end }}
            {{- include "roundhouse.mounts" . | nindent 12 }}
      volumes:
        {{- include "roundhouse.volumes" . | nindent 8 }}
        {{- if $usesDefaultSecret }}
        - { name: access, secret: { secretName: {{ $credentials }}, items: [{ key: peer-secret, path: peer-secret }] } }
        {{- end }}
        {{- with $backupKey }}
        - { name: backup-key, secret: { secretName: {{ quote . }} } }
        {{- end }}
        {{- with $backups }}
        - name: backups
          {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- if $asksForZone }}
        - name: account
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
