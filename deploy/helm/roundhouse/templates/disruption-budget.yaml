# Only one node may be evicted at a time: with two down, a shard with three replicas loses its quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "roundhouse.name" . }}
  labels: {{- include "roundhouse.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "roundhouse.labels" . | nindent 6 }}
