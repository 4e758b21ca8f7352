# Alerts for a Roundhouse cluster. They expect the job name `roundhouse`, as in docs/operations/monitoring.md.
# That page also shows how to turn each runbook_url, a path in the package, into a link to your copy of the manual.
groups:
  - name: roundhouse
    rules:
      - alert: RoundhouseNodeDown
        expr: up{job="roundhouse"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is not responding'
          runbook_url: docs/operations/node-failure.md#a-crash
          action: >-
            Check the process and its log, and restart it; its data is kept. If the machine is lost, run
            roundhouse replace DEAD NEW. The other nodes keep serving as long as each shard has a majority of its replicas.

      - alert: RoundhouseNodeNotReady
        expr: roundhouse_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} is running but not ready'
          runbook_url: docs/operations/troubleshooting.md#a-node-is-not-ready
          action: 'curl http://{{ $labels.instance }}/readyz?verbose shows the reason.'

      - alert: RoundhouseNoLeader
        expr: max by (job) (roundhouse_replicas_without_leader) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} shards have no leader, so their keys cannot be read or written'
          runbook_url: docs/operations/troubleshooting.md#a-shard-is-unavailable
          action: >-
            Bring back the nodes that are down or partitioned; a shard needs a majority of its replicas. roundhouse status
            lists the shards and their nodes.

      - alert: RoundhouseReplicaStuck
        expr: roundhouse_replica_stuck > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} is not applying the committed writes of shard {{ $labels.shard }}'
          runbook_url: docs/operations/troubleshooting.md#a-replica-is-stuck
          action: >-
            If it leads the shard, calls time out. Check its disk and its log. If neither explains it, restart the node.

      - alert: RoundhouseLeadersChangeOften
        expr: sum by (job) (increase(roundhouse_leader_changes_total[15m])) > 5 * sum by (job) (roundhouse_leaders)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Leaders are changing frequently'
          runbook_url: docs/operations/troubleshooting.md#leaders-change-often
          action: >-
            CPU starvation, a slow disk or a lossy network causes elections. Compare
            roundhouse_journal_sync_duration_seconds and nodejs_eventloop_lag_p99_seconds across the nodes.

      - alert: RoundhouseDegraded
        expr: roundhouse_cluster_shards_degraded > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} shards have a replica on a node that is down'
          runbook_url: docs/operations/node-failure.md#a-crash
          action: >-
            Restart the node, or add one. Replicas are rebuilt after node_down_after if there are enough nodes.
            roundhouse rebalance shows what it is waiting for.

      - alert: RoundhouseReplicasBehind
        expr: max by (job, node_id) (roundhouse_cluster_voters_behind) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.node_id }} is not in sync in {{ $value }} shards'
          runbook_url: docs/operations/catching-up.md#in-sync
          action: >-
            Do not stop another node. roundhouse status shows how much is missing and the time remaining. If the node makes
            no progress, check its disk and its log.

      - alert: RoundhouseWritesSlowed
        expr: max by (job, node_id) (roundhouse_cluster_shards_slowed) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Writes to {{ $value }} shards are slowed so that {{ $labels.node_id }} can catch up'
          runbook_url: docs/operations/catching-up.md#when-writes-outrun-a-transfer
          action: >-
            This ends when the node is in sync. If it happens again, check the node's disk and network, or raise
            journal_budget.

      - alert: RoundhouseWorkFails
        expr: roundhouse_work_failing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Some work keeps failing on {{ $labels.instance }}'
          runbook_url: docs/operations/monitoring.md#the-verdict
          action: 'roundhouse status names the work and the cause.'

      - alert: RoundhouseStreamMaintenanceFails
        expr: roundhouse_stream_maintenance_failing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Retention or compaction keeps failing on {{ $labels.instance }}'
          runbook_url: docs/operations/troubleshooting.md#retention-or-compaction-fails
          action: >-
            The streams keep growing. roundhouse events names the partitions and the cause.

      - alert: RoundhouseTransactionHoldsStream
        expr: max by (job, stream) (roundhouse_stream_transaction_age_seconds) > 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'Consumers of {{ $labels.stream }} have waited over 15 minutes for a Kafka transaction'
          runbook_url: docs/guides/streams.md#records-of-kafka-transactions
          action: >-
            roundhouse stream describe names its producer and timeout. Restart that application, or discard the
            transaction with roundhouse stream abort.

      - alert: RoundhouseDiskNearlyFull
        expr: roundhouse_disk_nearly_full == 1
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} is nearly full'
          runbook_url: docs/operations/disk-space.md#when-a-disk-fills-up
          action: >-
            Free space or enlarge the disk. Once a majority of a shard's nodes is this full, the shard rejects writes;
            deleting keys and shortening the retention of streams still works.

      - alert: RoundhouseDiskFullInADay
        expr: predict_linear(roundhouse_disk_free_bytes[6h], 86400) < 0 and roundhouse_disk_free_bytes < 20e9
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'At this rate the disk of {{ $labels.instance }} will be full within a day'
          runbook_url: docs/operations/disk-space.md#when-a-disk-fills-up
          action: 'Enlarge the disk, add a node, or shorten the retention of streams.'

      - alert: RoundhouseDatabaseFull
        expr: roundhouse_cluster_database_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'Database {{ $labels.database }} is at its size limit and rejects writes'
          runbook_url: docs/guides/caches.md#a-full-database
          action: 'Delete keys, or raise the limit or allow eviction with "roundhouse database change".'

      - alert: RoundhouseSlowSync
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(roundhouse_journal_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync'
          runbook_url: docs/operations/troubleshooting.md#slow-writes
          action: >-
            Every write waits for a sync. Check for other programs on that disk, exhausted burst credits, or a
            failing disk.

      - alert: RoundhouseWritesUnknown
        expr: sum by (job) (rate(roundhouse_command_failures_total{kind=~"outcome_unknown|unavailable"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanize }} commands per second are failing without a response'
          runbook_url: docs/operations/troubleshooting.md#a-shard-is-unavailable
          action: 'Run roundhouse status, and check for shards without a leader, slow disks and partitioned nodes.'

      - alert: RoundhouseSessionTableNearlyFull
        expr: roundhouse_session_table_usage_ratio > 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A session table on {{ $labels.instance }} is {{ $value | humanizePercentage }} full'
          runbook_url: docs/operations/troubleshooting.md#too-many-sessions
          action: >-
            A client opens a new session every few writes and will get SESSION_FULL. Make it reuse its connection or
            session. The log of the node names the shard.

      - alert: RoundhouseClockOff
        expr: abs(roundhouse_clock_offset_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}'
          runbook_url: docs/operations/clocks.md#clocks
          action: 'Fix time synchronization (NTP) on that machine. Expiry uses cluster time, so no data is at risk.'

      - alert: RoundhouseCertificateExpiresSoon
        expr: roundhouse_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'A TLS certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left'
          runbook_url: docs/operations/security.md#rotating-credentials
          action: 'Replace the file that the log of the node names. The node reloads it without a restart.'

      - alert: RoundhouseSweepBacklog
        expr: roundhouse_sweep_backlog_seconds > 900
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Expired data has been waiting for {{ $value | humanizeDuration }} to be removed from {{ $labels.instance }}'
          runbook_url: docs/operations/disk-space.md#expiring-data
          action: 'Watch its free disk space. If the backlog keeps growing, add nodes or spread the expiry times.'

      - alert: RoundhouseConsumerLag
        expr: >-
          roundhouse_cluster_consumer_lag_records > 10000
          and delta(roundhouse_cluster_consumer_lag_records[15m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.stream }}, and the lag is growing'
          runbook_url: docs/operations/troubleshooting.md#a-consumer-group-falls-behind
          action: >-
            Check that its consumers are running, and add more, up to one per partition: roundhouse stream groups
            {{ $labels.stream }}.

      - alert: RoundhouseBackupFailed
        expr: roundhouse_cluster_backup_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The latest backup of the cluster failed'
          runbook_url: docs/operations/troubleshooting.md#backups-fail
          action: 'roundhouse status shows the reason and the node. The backup is retried every ten minutes.'

      # The threshold is twice the default backup interval; change both together.
      - alert: RoundhouseBackupOld
        expr: time() - roundhouse_cluster_backup_last_success_timestamp_seconds > 2 * 86400
        labels: { severity: critical }
        annotations:
          summary: 'The latest complete backup is {{ $value | humanizeDuration }} old'
          runbook_url: docs/operations/troubleshooting.md#backups-fail
          action: 'Run roundhouse status, and check that the nodes can write to their --backup-dir.'

      # The meta shard's leader reports these, and a change of leader must not restart the wait.
      - alert: RoundhouseArchiveBehind
        expr: max without (instance, pod) (roundhouse_cluster_archive_lag_seconds) > 60
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The archive {{ $labels.archive }} is {{ $value | humanizeDuration }} behind'
          runbook_url: docs/operations/troubleshooting.md#the-archive-is-behind
          action: 'Run roundhouse status. Later writes would be lost with the cluster.'

      - alert: RoundhouseArchiveFailing
        expr: max without (instance, pod) (roundhouse_cluster_archive_failing) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'The archive {{ $labels.archive }} cannot be written'
          runbook_url: docs/operations/troubleshooting.md#the-archive-is-behind
          action: 'roundhouse status shows the error. Fix it before the missing writes exceed --journal-budget.'

      - alert: RoundhouseArchiveGap
        expr: max without (instance, pod) (roundhouse_cluster_archive_gap) == 1
        labels: { severity: critical }
        annotations:
          summary: 'The archive {{ $labels.archive }} has a gap'
          runbook_url: docs/operations/troubleshooting.md#the-archive-is-behind
          action: 'roundhouse events --kind archive shows the cause. A backup closes it once the archive can be written.'

      - alert: RoundhouseDamagedData
        expr: increase(roundhouse_scrub_damage_total[1d]) > 0
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} returned corrupt data'
          runbook_url: docs/operations/troubleshooting.md#disk-failures
          action: 'The node rebuilds the lost data from other replicas. Replace the disk before more data is corrupted.'
