# For `promtool test rules`, which metrics.integration.test.ts runs.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 30s
tests:
  - name: an archive fails, falls behind across a change of leader, gets a gap and recovers
    interval: 30s
    input_series:
      - { series: 'roundhouse_cluster_archive_lag_seconds{archive="nodes",instance="a"}', values: 2 2 30 60 90 stale }
      - { series: 'roundhouse_cluster_archive_lag_seconds{archive="nodes",instance="b"}', values: _x5 120 150 2 2 }
      - { series: 'roundhouse_cluster_archive_failing{archive="nodes",instance="a"}', values: 0 0 1 1 1 stale }
      - { series: 'roundhouse_cluster_archive_failing{archive="nodes",instance="b"}', values: _x5 1 1 0 0 }
      - { series: 'roundhouse_cluster_archive_gap{archive="nodes",instance="b"}', values: _x5 0 1 1 0 }
    promql_expr_test:
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 90s, exp_samples: [] }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 150s
        exp_samples:
          - { labels: '{alertname="RoundhouseArchiveFailing"}', value: 1 }
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 180s
        exp_samples:
          - { labels: '{alertname="RoundhouseArchiveBehind"}', value: 1 }
          - { labels: '{alertname="RoundhouseArchiveFailing"}', value: 1 }
          - { labels: '{alertname="RoundhouseArchiveGap"}', value: 1 }
      - { expr: 'count by (alertname) (ALERTS{alertstate="firing"})', eval_time: 240s, exp_samples: [] }
  - name: a replica is stuck and continues
    interval: 30s
    input_series:
      - { series: 'roundhouse_replica_stuck{instance="a",shard="2"}', values: 1 1 1 1 stale }
    promql_expr_test:
      - expr: 'count by (alertname, instance, shard) (ALERTS{alertstate="firing"})'
        eval_time: 90s
        exp_samples:
          - { labels: '{alertname="RoundhouseReplicaStuck",instance="a",shard="2"}', value: 1 }
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 150s, exp_samples: [] }
