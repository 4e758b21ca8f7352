# Number of nodes. Shards move to new ones by themselves. `helm upgrade` with fewer lets the last ones hand over first.
replicas: 3

image:
  # Built from the Dockerfile of the repository and pushed to a registry of yours.
  repository: roundhouse
  # Empty: the chart's appVersion.
  tag: ''
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Shards of the cluster. Fixed when the cluster is made.
shardCount: 64

# More settings by their variables (docs/reference/configuration.md), such as JOURNAL_BUDGET: 1GiB. They win over the chart's own.
settings: {}

persistence:
  size: 20Gi
  # Empty: the cluster's default class.
  storageClass: ''

resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 4Gi }

# Mutual TLS. The secret has ca.crt, for each pod POD.crt and POD.key, and admin.crt and admin.key for what needs an admin:
# docs/operations/kubernetes.md makes one. Without it, whoever reaches a pod may read and write everything.
tls:
  secretName: ''

# Users and rules (docs/operations/security.md). The secret has the files users, policy.csv and peer-secret. Without TLS it also has
# the keys user and password of an admin, with which nodes are told to leave.
access:
  secretName: ''

service:
  type: ClusterIP
  port: 8080

# A service account and a ClusterRole with which nodes learn the zone of their machine. Kubernetes 1.35 needs neither.
rbac:
  create: true

podAnnotations: {}
nodeSelector: {}
tolerations: []

# For the Prometheus operator.
monitoring:
  # A ServiceMonitor.
  enabled: false
  interval: 15s
  # Of the ServiceMonitor and the PrometheusRule, where Prometheus chooses them by labels.
  labels: {}
  # A PrometheusRule of the alerts in this text: --set-file monitoring.alerts=deploy/prometheus/alerts.yml
  alerts: ''
