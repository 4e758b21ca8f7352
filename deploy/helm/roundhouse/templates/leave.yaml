{{- /*
Drains the nodes that an upgrade or a rollback to fewer replicas will remove. A rollback runs the job that was rendered for the
revision that it returns to, so every revision has one, and it finds those nodes when it runs. Without a cluster, as in
`helm template`, there is no job, because such output is applied without hooks.
*/}}
{{- if lookup "v1" "Pod" .Release.Namespace "" }}
{{- $name := include "roundhouse.name" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-leave
  labels: { app.kubernetes.io/instance: {{ .Release.Name | quote }} }
  annotations:
    helm.sh/hook: pre-rollback{{ if gt (int ($set.spec).replicas) (int .Values.replicas) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    spec:
      {{- include "roundhouse.cliPod" . | nindent 6 }}
          command:
            - sh
            - -c
            - |
              name=$1 replicas=$2 peers=$3 surplus=
              if ! known=$(roundhouse nodes -o json); then
                echo "$known"
                # A rollback must be able to repair a cluster that is down, as long as it removes no pod.
                exec node --eval 'dns.lookup(process.argv[1], error => process.exit(error?.code === "ENOTFOUND" ? 0 : 1))' "$name-$replicas.$peers"
              fi
              # The schema allows 64 replicas.
              pod=$replicas
              while [ "$pod" -lt 64 ]; do
                case $known in *"\"$name-$pod\""*) surplus="$surplus $name-$pod" ;; esac
                pod=$((pod + 1))
              done
              [ -n "$surplus" ] || exit 0
              # While a node is at feature level 15, as those of 0.15.0 are, `leave` takes only one node.
              case $known in
                *'"feature_level":15'*) for node in $surplus; do roundhouse leave "$node" || exit; done ;;
                *) roundhouse leave $surplus ;;
              esac
            - leave
            - {{ $name }}
            - {{ quote .Values.replicas }}
            - {{ include "roundhouse.peers" . }}
{{- end }}
