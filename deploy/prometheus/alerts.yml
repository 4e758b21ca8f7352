# Alerts for a Roundhouse cluster. They take the job to be called `roundhouse`, as docs/operations/monitoring.md has it.
groups:
  - name: roundhouse
    rules:
      - alert: RoundhouseNodeDown
        expr: up{job="roundhouse"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} does not answer'
          action: >-
            Look at the process and its log, and start it again; its data is kept. If the machine is lost:
            roundhouse replace DEAD NEW. The other nodes serve as long as each shard has a majority of its replicas.

      - alert: RoundhouseNodeNotReady
        expr: roundhouse_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} runs and does not serve'
          action: 'curl http://{{ $labels.instance }}/readyz?verbose says why.'

      - alert: RoundhouseNoLeader
        expr: max by (job) (roundhouse_replicas_without_leader) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} shards have no leader: their keys can not be read or written'
          action: >-
            Bring nodes back that are down or cut off: a shard needs a majority of its replicas. roundhouse status
            names the shards and their nodes. If a majority is lost for good: docs/operations/troubleshooting.md.

      - alert: RoundhouseLeadersChangeOften
        expr: sum by (job) (increase(roundhouse_leader_changes_total[15m])) > 5 * sum by (job) (roundhouse_leaders)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Leaders change again and again'
          action: >-
            Nodes that are short of processor time, a slow disk or a lossy network make elections. Compare
            roundhouse_journal_sync_duration_seconds and nodejs_eventloop_lag_p99_seconds of the nodes.

      - alert: RoundhouseDegraded
        expr: roundhouse_cluster_shards_degraded > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} shards have a replica on a node that is down'
          action: >-
            Start the node again, or add one: replicas are rebuilt after node_down_after where there are enough nodes.
            roundhouse rebalance says what it waits for.

      - alert: RoundhouseDiskNearlyFull
        expr: roundhouse_disk_nearly_full == 1
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} is nearly full'
          action: >-
            Free space or enlarge the disk. Once a majority of a shard's nodes is this full, the shard refuses writes;
            deleting keys and shortening the retention of streams still works.

      - alert: RoundhouseDiskFullInADay
        expr: predict_linear(roundhouse_disk_free_bytes[6h], 86400) < 0 and roundhouse_disk_free_bytes < 20e9
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'At this rate the disk of {{ $labels.instance }} is full within a day'
          action: 'Enlarge the disk, add a node, or shorten the retention of streams.'

      - alert: RoundhouseSlowSync
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(roundhouse_journal_sync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a sync'
          action: >-
            Every write waits for it. Look for other programs on that disk, a volume that used up its burst credit, or a
            disk that fails.

      - alert: RoundhouseWritesUnknown
        expr: sum by (job) (rate(roundhouse_command_failures_total{kind=~"outcome_unknown|unavailable"}[5m])) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanize }} commands a second fail for want of an answer'
          action: 'Look for shards without leader, slow disks and nodes that are cut off: roundhouse status.'

      - alert: RoundhouseSessionTableNearlyFull
        expr: roundhouse_session_table_usage_ratio > 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: 'A session table on {{ $labels.instance }} is {{ $value | humanizePercentage }} full'
          action: >-
            A client opens a new session every few writes and will get SESSION_FULL. Make it reuse its connection or
            session. The log of the node names the shard.

      - alert: RoundhouseClockOff
        expr: abs(roundhouse_clock_offset_seconds) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}'
          action: 'Mend time synchronization (NTP) on that machine. Expiry goes by the time of the cluster, so no data is at risk.'

      - alert: RoundhouseCertificateExpiresSoon
        expr: roundhouse_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: 'A TLS certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left'
          action: 'Replace the file that the log of the node names. The node reloads it without a restart.'

      - alert: RoundhouseConsumerLag
        expr: >-
          roundhouse_cluster_consumer_lag_records > 10000
          and delta(roundhouse_cluster_consumer_lag_records[15m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.stream }}, and falls back'
          action: >-
            Look whether its consumers run, and add some, up to one a partition: roundhouse stream groups
            {{ $labels.stream }}.

      - alert: RoundhouseBackupFailed
        expr: roundhouse_cluster_backup_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The latest backup of the cluster failed'
          action: 'roundhouse status says why and on which node. It is tried again every ten minutes.'

      # Twice the interval by default; change both together.
      - alert: RoundhouseBackupOld
        expr: time() - roundhouse_cluster_backup_last_success_timestamp_seconds > 2 * 86400
        labels: { severity: critical }
        annotations:
          summary: 'The latest complete backup is {{ $value | humanizeDuration }} old'
          action: 'Look at roundhouse status, and whether the nodes can write to their --backup-dir.'

      - alert: RoundhouseDamagedData
        expr: increase(roundhouse_scrub_damage_total[1d]) > 0
        labels: { severity: critical }
        annotations:
          summary: 'The disk of {{ $labels.instance }} gave back damaged data'
          action: 'The node rebuilds what it lost from the others. Replace the disk: the next damage may come to more nodes.'
