# Input for promtool test rules on docs/monitoring/cassandra-names.yml. The queries select by the names and labels that
# alerts for Instaclustr's cassandra-exporter use.
rule_files: [../../../../docs/monitoring/cassandra-names.yml]
evaluation_interval: 1m
tests:
  - name: a node with a dead peer, a backlog and failing writes
    interval: 1m
    input_series:
      - {series: 'helenus_peers_down{job="db", instance="a"}', values: '1x2'}
      - {series: 'helenus_peer_down{job="db", instance="a", peer="b:7000"}', values: '1x2'}
      - {series: 'helenus_table_compactions_pending{job="db", instance="a", keyspace="k", table="t"}', values: '120x2'}
      - {series: 'helenus_table_tombstones_per_read_p99{job="db", instance="a", keyspace="k", table="t"}', values: '500x2'}
      - {series: 'helenus_pool_blocked{job="db", instance="a", pool="MutationStage"}', values: '20x2'}
      - {series: 'helenus_errors_logged_total{job="db", instance="a"}', values: '3x2'}
      - {series: 'helenus_read_errors_total{job="db", instance="a"}', values: '0x2'}
      - {series: 'helenus_write_errors_total{job="db", instance="a"}', values: '9x2'}
      - {series: 'helenus_failed_requests_total{job="db", instance="a", operation="scan", kind="timeout"}', values: '7x2'}
      - {series: 'helenus_failed_requests_total{job="db", instance="a", operation="read", kind="unavailable"}', values: '0x2'}
      - {series: 'helenus_failed_requests_total{job="db", instance="a", operation="write", kind="unavailable"}', values: '0 0 2'}
      - {series: 'helenus_unavailable_total{job="db", instance="a"}', values: '0 0 2'}
      - {series: 'helenus_unavailable_total{job="db", instance="old"}', values: '4x2'}
    promql_expr_test:
      - expr: sum by (operation) (cassandra_client_request_timeouts_total)
        eval_time: 2m
        exp_samples:
          - {labels: '{operation="rangeslice"}', value: 7}
      - expr: sum by (instance, operation) (cassandra_client_request_unavailable_exceptions_total)
        eval_time: 2m
        exp_samples:
          - {labels: '{instance="a", operation="read"}', value: 0}
          - {labels: '{instance="a", operation="write"}', value: 2}
          - {labels: '{instance="old"}', value: 4}
      - expr: sum by (exported_endpoint) (cassandra_endpoint_active)
        eval_time: 2m
        exp_samples:
          - {labels: '{exported_endpoint="a"}', value: 1}
          - {labels: '{exported_endpoint="b:7000"}', value: 0}
      - expr: sum by (keyspace, table) (cassandra_table_estimated_pending_compactions)
        eval_time: 2m
        exp_samples:
          - {labels: '{keyspace="k", table="t"}', value: 120}
      - expr: sum by (keyspace) (cassandra_table_tombstones_scanned{quantile="0.99"})
        eval_time: 2m
        exp_samples:
          - {labels: '{keyspace="k"}', value: 500}
      - expr: sum by (pool) (cassandra_thread_pool_blocked_tasks)
        eval_time: 2m
        exp_samples:
          - {labels: '{pool="MutationStage"}', value: 20}
      - expr: sum by (instance) (cassandra_storage_exceptions_total)
        eval_time: 2m
        exp_samples:
          - {labels: '{instance="a"}', value: 3}
      - expr: sum by (operation) (cassandra_client_request_failures_total)
        eval_time: 2m
        exp_samples:
          - {labels: '{operation="read"}', value: 0}
          - {labels: '{operation="write"}', value: 9}
