# Input for promtool test rules on docs/monitoring/alerts.yml: a cluster that is healthy
# for an hour, after which every alert's condition occurs.
rule_files: [../../../../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'helenus_node_info{job="helenus", instance="a", cluster_name="shop", cluster_id="1"}', values: '1x150'}
      - {series: 'helenus_node_info{job="helenus", instance="b", cluster_name="shop", cluster_id="1"}', values: '1x150'}
      - {series: 'helenus_audit_write_errors_total{job="helenus", instance="a", log="audit"}', values: '0x60 0+1x90'}
      - {series: 'helenus_audit_dropped_records_total{job="helenus", instance="a", log="audit"}', values: '0x150'}
      - {series: 'helenus_auth_logins_total{job="helenus", instance="a", result="failure"}', values: '0x60 0+60x90'}
      - {series: 'helenus_certificate_remaining_seconds{job="helenus", instance="a", renewal="manual"}', values: '2000000x60 1000x90'}
      - {series: 'up{job="helenus", instance="a"}', values: '1x60 0x90'}
      - {series: 'helenus_peer_down{job="helenus", instance="a", peer="b"}', values: '_x61 1x90'}
      - {series: 'helenus_peers_down{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_doctor_findings{job="helenus", instance="a", rule="swap", severity="warning"}', values: '_x61 1x90'}
      - {series: 'helenus_doctor_last_run_timestamp_seconds{job="helenus", instance="a"}', values: '0+60x60 3600x90'}
      - {series: 'helenus_peer_unreachable{job="helenus", instance="a", peer="c"}', values: '_x61 1x90'}
      - {series: 'helenus_topology_change{job="helenus", instance="a"}', values: '7x150'}
      - {series: 'helenus_streamed_bytes_total{job="helenus", instance="a"}', values: '0+100x60 6000x90'}
      - {series: 'helenus_balance_skew_ratio{job="helenus", instance="a", node="b", by="bytes"}', values: '_x61 1.5x90'}
      - {series: 'helenus_compactions_pending{job="helenus", instance="a"}', values: '5x60 50x90'}
      - {series: 'helenus_unavailable_total{job="helenus", instance="a"}', values: '0x60 0+5x90'}
      - {series: 'helenus_writes_refused{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_host_disk_free_bytes{job="helenus", instance="a", directory="/d"}', values: '12x60 4x90'}
      - {series: 'helenus_disk_unreclaimable_ratio{job="helenus", instance="a", directory="/d"}', values: '0.7x60 0.85x90'}
      - {series: 'helenus_host_disk_total_bytes{job="helenus", instance="a", directory="/d"}', values: '100x150'}
      - {series: 'helenus_corrupt_sstable{job="helenus", instance="a", keyspace="k", table="t", file="f"}', values: '_x61 1x90'}
      - {series: 'process_start_time_seconds{job="helenus", instance="a"}', values: '1x50 2x9 3+1x90'}
      - {series: 'helenus_slow_node{job="helenus", instance="b", resource="process"}', values: '_x140 1x10'}
      - {series: 'helenus_slow_node{job="helenus", instance="a", resource="network"}', values: '_x61 1x90'}
      - {series: 'helenus_lost_data{job="helenus", instance="a", keyspace="k", table="t"}', values: '_x61 1x90'}
      - {series: 'helenus_repair_time_left_seconds{job="helenus", instance="a", keyspace="k", table="t"}', values: '200000x60 80000x90'}
      - {series: 'helenus_backlog_age_seconds{job="helenus", instance="a", queue="hints"}', values: '0+60x150'}
      - {series: 'helenus_hints_refused_total{job="helenus", instance="a"}', values: '0x60 0+1x90'}
      - {series: 'helenus_requests_overloaded_total{job="helenus", instance="a"}', values: '0x60 0+9x90'}
      - {series: 'helenus_read_latency_seconds_bucket{job="helenus", instance="a", le="0.01"}', values: '0+100x60 6000x90'}
      - {series: 'helenus_read_latency_seconds_bucket{job="helenus", instance="a", le="1"}', values: '0+100x60 6000+100x90'}
      - {series: 'helenus_read_latency_seconds_bucket{job="helenus", instance="a", le="+Inf"}', values: '0+100x60 6000+100x90'}
      - {series: 'helenus_panics_total{job="helenus", instance="a"}', values: '0x60 0+1x90'}
      - {series: 'helenus_misrouted_requests_total{job="helenus", instance="a"}', values: '0x60 0+1x90'}
      - {series: 'helenus_unsafe_steps_refused_total{job="helenus", instance="a", step="cleanup"}', values: '0x60 0+1x90'}
      - {series: 'helenus_clock_skew_seconds{job="helenus", instance="a"}', values: '0.01x60 -5x90'}
      - {series: 'helenus_clock_timestamps_ahead_seconds{job="helenus", instance="a"}', values: '0x60 3600x90'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="helenus", instance="a"}', values: '0+60x60 3600x90'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="helenus", instance="b"}', values: '0x150'}
      - {series: 'helenus_feed_failing{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_backup_diverged{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_backup_failing{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_backup_degraded{job="helenus", instance="a"}', values: '0x60 1x90'}
      - {series: 'helenus_backup_drill_failing{job="helenus", instance="a"}', values: '0x60 1x90'}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 60m
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 140m
        exp_samples:
          - {labels: '{alertname="HelenusNodeDown"}', value: 1}
          - {labels: '{alertname="HelenusPeerUnreachable"}', value: 2} # b is down, and c accepts no connections
          - {labels: '{alertname="HelenusLinkBroken"}', value: 1}
          - {labels: '{alertname="HelenusPeersDown"}', value: 1}
          - {labels: '{alertname="HelenusTopologyChangeStalled"}', value: 1}
          - {labels: '{alertname="HelenusUnbalanced"}', value: 1}
          - {labels: '{alertname="HelenusCompactionBacklog"}', value: 1}
          - {labels: '{alertname="HelenusUnavailable"}', value: 1}
          - {labels: '{alertname="HelenusWritesRefused"}', value: 1}
          - {labels: '{alertname="HelenusDiskFillsUp"}', value: 1}
          - {labels: '{alertname="HelenusDiskAlmostFull"}', value: 1}
          - {labels: '{alertname="HelenusDoctorFinding"}', value: 1}
          - {labels: '{alertname="HelenusDoctorSilent"}', value: 1}
          - {labels: '{alertname="HelenusCorruptSSTable"}', value: 1}
          - {labels: '{alertname="HelenusLostData"}', value: 1}
          - {labels: '{alertname="HelenusRepairLate"}', value: 1}
          - {labels: '{alertname="HelenusHintsRefused"}', value: 1}
          - {labels: '{alertname="HelenusOverloaded"}', value: 1}
          - {labels: '{alertname="HelenusNodeRestarting"}', value: 1}
          - {labels: '{alertname="HelenusNodeStalls"}', value: 1}
          - {labels: '{alertname="HelenusSlowNode"}', value: 1}
          - {labels: '{alertname="HelenusSlowReads"}', value: 1}
          - {labels: '{alertname="HelenusPanic"}', value: 1}
          - {labels: '{alertname="HelenusBacklogOld"}', value: 1}
          - {labels: '{alertname="HelenusClockSkew"}', value: 1}
          - {labels: '{alertname="HelenusTimestampsAhead"}', value: 1}
          - {labels: '{alertname="HelenusMisroutedRequests"}', value: 1}
          - {labels: '{alertname="HelenusUnsafeStepRefused"}', value: 1}
          - {labels: '{alertname="HelenusBackupBehind"}', value: 1}
          - {labels: '{alertname="HelenusFeedFailing"}', value: 1}
          - {labels: '{alertname="HelenusBackupDiverged"}', value: 1}
          - {labels: '{alertname="HelenusBackupUploadFailing"}', value: 1}
          - {labels: '{alertname="HelenusBackupDegraded"}', value: 1}
          - {labels: '{alertname="HelenusBackupDrillFailing"}', value: 1}
          - {labels: '{alertname="HelenusAuditLogFailing"}', value: 1}
          - {labels: '{alertname="HelenusFailedLogins"}', value: 1}
          - {labels: '{alertname="HelenusCertificateExpiring"}', value: 1}
      - expr: ALERTS{cluster_id!="1"} # each alert names its cluster
        eval_time: 140m
