# The number of nodes. Shards move to new nodes automatically. When `helm upgrade` or `helm rollback` lowers it, the last nodes are
# drained first.
replicas: 3

image:
  # Build the image from the repository's Dockerfile and push it to your registry.
  repository: roundhouse
  # Defaults to the chart's appVersion.
  tag: ''
  pullPolicy: IfNotPresent
imagePullSecrets: []

# A fixed number of shards for a new cluster, which only "roundhouse shard-count" raises. Without it, the shards double as the
# cluster grows.
shardCount: null

# More settings as environment variables (docs/reference/configuration.md), such as JOURNAL_BUDGET: 1GiB. They override the
# chart's own. An empty value counts as unset.
settings: {}

persistence:
  size: 20Gi
  # Defaults to the Kubernetes cluster's default class.
  storageClass: ''

# Scheduled backups (docs/operations/backup.md), to a volume or a bucket. The setting BACKUP_CONTINUOUS also archives every write.
backup:
  # A volume source that all pods can write to, such as { persistentVolumeClaim: { claimName: backups } } with ReadWriteMany.
  # It is mounted at /backups, which becomes BACKUP_DIR.
  volume: {}
  # See docs/operations/backup-storage.md.
  bucket:
    # s3://BUCKET/PREFIX
    url: ''
    region: ''
    # The URL of a store other than AWS.
    endpoint: ''
    # A secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. Not needed with a web identity (see serviceAccount).
    secretName: ''
  # A secret whose key backup.key encrypts the backups. Keep a copy outside of Kubernetes, and restart the pods after a change.
  keySecretName: ''

serviceAccount:
  # Gives the pods a service account with these annotations, such as eks.amazonaws.com/role-arn for a web identity.
  annotations: {}

rollout:
  # How long a terminating pod keeps running while another replica of one of its shards is down.
  waitSeconds: 3600
  # Lets `helm upgrade` proceed even though it would restart a ready pod while another pod is not ready.
  force: false

# The memory limit also becomes the node's `--memory` setting, which must be at least 256Mi.
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 4Gi }

# For the job that drains nodes and the pod of `helm test`, which also get the nodes' nodeSelector and tolerations. If this is
# empty, they request 100m of CPU and 128Mi of memory, with limits of 500m and 512Mi.
cliResources: {}

# Mutual TLS. The secret contains ca.crt, POD.crt and POD.key for each pod, and admin.crt and admin.key for administration.
# docs/operations/kubernetes.md shows how to create it.
tls:
  secretName: ''

# Users and rules (docs/operations/security.md). The secret contains the files users, policy.csv and peer-secret. Without TLS,
# it also needs an admin's credentials in the keys user and password, to drain nodes and scrape metrics.
# Without this secret or TLS, create the secret RELEASE-roundhouse-credentials with the keys user, password and peer-secret. The
# setting TRUSTED_NETWORKS replaces the password.
access:
  secretName: ''

# Admits only the pods of this namespace, and Prometheus if monitoring is enabled.
networkPolicy:
  enabled: true
  # More sources, such as { namespaceSelector: { matchLabels: { team: shop } } } or { ipBlock: { cidr: 10.0.0.0/16 } }. If there
  # are none, a service of the type NodePort or LoadBalancer opens its port to all sources.
  from: []

service:
  # NodePort and LoadBalancer exclude the setting TRUSTED_NETWORKS.
  type: ClusterIP
  port: 8080

# The DNS domain of the Kubernetes cluster. Nodes accept HTTP requests for the service's full name in this domain.
clusterDomain: cluster.local

# Creates a service account and a ClusterRole with which nodes read their machine's zone. Not needed from Kubernetes 1.35.
rbac:
  create: true

podAnnotations: {}
nodeSelector: {}
tolerations: []

# Objects for the Prometheus operator.
monitoring:
  # Creates a ServiceMonitor.
  enabled: false
  interval: 15s
  # A secret with the keys user and password of a user who may read `cluster`. Defaults to the admin's credentials.
  secretName: ''
  # Labels by which Prometheus selects the ServiceMonitor and the PrometheusRule.
  labels: {}
  # Creates a PrometheusRule from this text: --set-file monitoring.alerts=deploy/prometheus/alerts.yml
  alerts: ''
