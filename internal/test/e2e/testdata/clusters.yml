# Input for promtool test rules on docs/monitoring/alerts.yml: one Prometheus that scrapes more than one cluster.
rule_files: [../../../../docs/monitoring/alerts.yml]
evaluation_interval: 10m
tests:
  - name: a healthy cluster hides nothing of another with the same name and job
    interval: 1m
    input_series:
      - {series: 'up{job="db", instance="prod1"}', values: '1x60'}
      - {series: 'helenus_node_info{job="db", instance="prod1", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="db", instance="prod1"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="db", instance="prod1"}', values: '0x60'}
      - {series: 'helenus_peer_down{job="db", instance="prod1", peer="prod2:7000"}', values: '1x60'}
      - {series: 'up{job="db", instance="prod2"}', values: '1x5 0x55'}
      - {series: 'helenus_node_info{job="db", instance="prod2", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x5 stale'}
      - {series: 'up{job="db", instance="staging1"}', values: '1x60'}
      - {series: 'helenus_node_info{job="db", instance="staging1", cluster_name="shop", cluster_id="staging", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="db", instance="staging1"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="db", instance="staging1"}', values: '0+60x60'}
      - {series: 'helenus_doctor_last_run_timestamp_seconds{job="db", instance="staging1"}', values: '0+60x60'}
      - {series: 'up{job="db", instance="staging2"}', values: '1x60'}
      - {series: 'helenus_node_info{job="db", instance="staging2", cluster_name="shop", cluster_id="staging", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="db", instance="staging2"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="db", instance="staging2"}', values: '0+60x60'}
      - {series: 'up{job="web", instance="prod2"}', values: '0x60'}
      - {series: 'up{job="db", instance="unrelated"}', values: '0x60'}
    promql_expr_test:
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="HelenusBackupBehind", job="db", cluster_id="prod"}', value: 1}
          - {labels: '{alertname="HelenusDoctorSilent", job="db", cluster_id="prod"}', value: 1}
          - {labels: '{alertname="HelenusNodeDown", job="db", instance="prod2", cluster_id="prod"}', value: 1}
          - {labels: '{alertname="HelenusPeerUnreachable", job="db", cluster_id="prod", peer="prod2:7000"}', value: 1}

  - name: a cluster with one job per datacenter is judged as a whole
    interval: 1m
    input_series:
      - {series: 'up{job="east", instance="a"}', values: '1x60'}
      - {series: 'helenus_node_info{job="east", instance="a", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="east", instance="a"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="east", instance="a"}', values: '0+60x60'}
      - {series: 'helenus_doctor_last_run_timestamp_seconds{job="east", instance="a"}', values: '0+60x60'}
      - {series: 'up{job="east", instance="b"}', values: '1x60'}
      - {series: 'helenus_node_info{job="east", instance="b", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="east", instance="b"}', values: '0x60'}
      - {series: 'up{job="west", instance="c"}', values: '1x60'}
      - {series: 'helenus_node_info{job="west", instance="c", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="west", instance="c"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="west", instance="c"}', values: '0x60'}
      - {series: 'helenus_peer_down{job="west", instance="c", peer="a:7000"}', values: '1x60'}
    promql_expr_test:
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 60m

  - name: an upgraded node that is down alerts once, for a day
    interval: 1m
    input_series:
      - {series: 'up{job="db", instance="a"}', values: '1x10 0x1500'}
      - {series: 'helenus_node_info{job="db", instance="a", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x5 stale'}
      - {series: 'helenus_node_info{job="db", instance="a", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.8.0"}', values: '_x6 1x4 stale'}
    promql_expr_test:
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 10m
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 23h
        exp_samples:
          - {labels: '{alertname="HelenusNodeDown", job="db", instance="a", cluster_id="prod"}', value: 1}

  - name: an address that moves to another cluster alerts for that one
    interval: 1m
    input_series:
      - {series: 'up{job="db", instance="a"}', values: '1x10 0x50'}
      - {series: 'helenus_node_info{job="db", instance="a", cluster_name="shop", cluster_id="staging", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x5 stale'}
      - {series: 'helenus_node_info{job="db", instance="a", cluster_name="shop", cluster_id="prod"}', values: '_x6 1x4 stale'}
    promql_expr_test:
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="HelenusNodeDown", job="db", instance="a", cluster_id="prod"}', value: 1}

  - name: nodes of release 0.6 belong to the cluster of their job
    interval: 1m
    input_series:
      - {series: 'up{job="mixed", instance="new"}', values: '1x60'}
      - {series: 'helenus_node_info{job="mixed", instance="new", cluster_name="shop", cluster_id="prod", datacenter="dc1", rack="r1", version="0.7.0"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="mixed", instance="new"}', values: '0x60'}
      - {series: 'up{job="mixed", instance="old"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="mixed", instance="old"}', values: '0x60'}
      - {series: 'helenus_doctor_last_run_timestamp_seconds{job="mixed", instance="old"}', values: '0+60x60'}
      - {series: 'helenus_load_bytes{job="mixed", instance="old"}', values: '1x60'}
      - {series: 'helenus_writes_refused{job="mixed", instance="old"}', values: '1x60'}
      - {series: 'up{job="old", instance="a"}', values: '1x60'}
      - {series: 'helenus_peers_down{job="old", instance="a"}', values: '0x60'}
      - {series: 'helenus_backup_restorable_timestamp_seconds{job="old", instance="a"}', values: '0x60'}
      - {series: 'helenus_doctor_last_run_timestamp_seconds{job="old", instance="a"}', values: '0+60x60'}
      - {series: 'helenus_load_bytes{job="old", instance="a"}', values: '1x60'}
      - {series: 'up{job="old", instance="b"}', values: '1x5 0x55'}
      - {series: 'helenus_load_bytes{job="old", instance="b"}', values: '1x5 stale'}
      - {series: 'up{job="helenus", instance="never"}', values: '0x60'}
    promql_expr_test:
      - expr: group by (alertname, job, instance, cluster_id, peer) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="HelenusWritesRefused", job="mixed", instance="old", cluster_id="prod"}', value: 1}
          - {labels: '{alertname="HelenusBackupBehind", job="old", cluster_id="old"}', value: 1}
          - {labels: '{alertname="HelenusNodeDown", job="old", instance="b", cluster_id="old"}', value: 1}
          - {labels: '{alertname="HelenusNodeDown", job="helenus", instance="never", cluster_id="helenus"}', value: 1}
