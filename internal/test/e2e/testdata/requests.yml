# Input for promtool test rules on the alerts about failing and slow requests. Each fault begins after five minutes.
rule_files: [../../../../docs/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: just over 1% and 20 in a minute, spread over two nodes
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_node_info{job="db", instance="b", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="b"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="timeout"}', values: '_x21 3 5 8 10 13 15 18 20x32'}
      - {series: 'helenus_table_requests_total{job="db", instance="b", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="b", keyspace="k", table="t", operation="write", kind="timeout"}', values: '_x21 3 5 8 10 13 15 18 20x32'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 5m
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing", table="t"}', value: 1}
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 10m
  - name: a new series that never grows
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 20x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="tombstones"}', values: '_x21 20x39'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing", table="t"}', value: 1}
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 8m
  - name: slow requests
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_slow_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 5+5x7 40x31'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsSlow", table="t"}', value: 1}
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 10m
  - name: rejections before parsing
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", operation="other"}', values: '_x21 50+50x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", operation="other", kind="overloaded"}', values: '_x21 50+50x39'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing"}', value: 1}
  - name: a single error in an idle cluster
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 1x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="unavailable"}', values: '_x21 1x39'}
      - {series: 'helenus_unavailable_total{job="db", instance="a"}', values: '0x20 1x39'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 8m
  - name: the client's own faults
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="client"}', values: '0+240x60'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
  - name: a tiny share of a busy node
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+100000x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="timeout"}', values: '0+20x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", operation="other"}', values: '0+20x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", operation="other", kind="overloaded"}', values: '0+20x60'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
  - name: old failures of a node that is new to Prometheus
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '_x21 1x39'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '_x21 1x39'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 900x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="timeout"}', values: '_x21 900x39'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 8m
  - name: a burst of failures soon after a node is first scraped
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '_x21 1x39'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '_x21 1x39'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 0+240x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="timeout"}', values: '_x23 20x37'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing", table="t"}', value: 1}
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 8m
  - name: a single error before an unrelated incident
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="old", operation="read"}', values: '_x18 1x42'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="old", operation="read", kind="timeout"}', values: '_x18 1x42'}
      - {series: 'helenus_table_slow_requests_total{job="db", instance="a", keyspace="k", table="old", operation="read"}', values: '_x18 1x42'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '0+240x60'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write", kind="timeout"}', values: '_x21 20+20x39'}
      - {series: 'helenus_table_slow_requests_total{job="db", instance="a", keyspace="k", table="t", operation="write"}', values: '_x21 20+20x39'}
    promql_expr_test:
      - expr: count by (alertname, table) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing", table="t"}', value: 1}
          - {labels: '{alertname="HelenusRequestsSlow", table="t"}', value: 1}
  - name: a few failures on each of several tables
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_requests_total{job="db", instance="a"}', values: '1x60'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="t", operation="read"}', values: '_x21 4x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="t", operation="read", kind="timeout"}', values: '_x21 4x39'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="u", operation="read"}', values: '_x21 4x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="u", operation="read", kind="timeout"}', values: '_x21 4x39'}
      - {series: 'helenus_table_requests_total{job="db", instance="a", keyspace="k", table="v", operation="read"}', values: '_x21 4x39'}
      - {series: 'helenus_table_failed_requests_total{job="db", instance="a", keyspace="k", table="v", operation="read", kind="timeout"}', values: '_x21 4x39'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="HelenusRequestsFailing"}', value: 3}
  - name: too few replicas for three minutes
    interval: 15s
    input_series:
      - {series: 'helenus_node_info{job="db", instance="a", cluster_id="1"}', values: '1x60'}
      - {series: 'helenus_unavailable_total{job="db", instance="a"}', values: '0x19 0+20x12 240x27'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="HelenusUnavailable"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
