# Recording rules that provide the metric names of Instaclustr's cassandra-exporter, for existing dashboards and alerts.
# Load them with rule_files: [alerts.yml, cassandra-names.yml]. Metrics that Helenus does not measure are omitted.
# docs/operations/nodetool.md#reuse-cassandra-dashboards lists the labels that the rules need.
#
# The 12 alerts for this exporter in https://github.com/samber/awesome-prometheus-alerts work, with these differences:
#
# - CassandraNodeIsUnavailable names the node by its internode address and port.
# - CassandraStorageExceptions counts logged errors.
# - CassandraClientRequestReadFailure and WriteFailure also fire on timeouts and unavailable errors.
# - CassandraConnectionTimeoutsTotal counts the timeouts of client requests.
# - CassandraClientRequestUnavailableWrite includes lightweight transactions.
# - CassandraCompactionExecutorBlockedTasks and CassandraFlushWriterBlockedTasks cannot apply: those pools never block,
#   so the series are always 0. Writes that wait for a flush are blocked tasks of the pool MutationStage.
# - CassandraCommitlogPendingTasks cannot apply: many writes share each sync of the commit log, so a queue is normal.
#   HelenusSlowNode reports a slow commit log disk.
#
# The alerts for Criteo's exporter, which select cassandra_stats, and those for the JMX exporter select nothing. Use
# alerts.yml instead.
groups:
  - name: cassandra-names
    rules:
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_read_latency_seconds_bucket[5m]))
        labels: {operation: read, quantile: "0.5"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_read_latency_seconds_bucket[5m]))
        labels: {operation: read, quantile: "0.75"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_read_latency_seconds_bucket[5m]))
        labels: {operation: read, quantile: "0.95"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_read_latency_seconds_bucket[5m]))
        labels: {operation: read, quantile: "0.99"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_read_latency_seconds_bucket[5m]))
        labels: {operation: read, quantile: "0.999"}
      - record: cassandra_client_request_latency_seconds_count
        expr: helenus_read_latency_seconds_count
        labels: {operation: read}
      - record: cassandra_client_request_latency_seconds_sum
        expr: helenus_read_latency_seconds_sum
        labels: {operation: read}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_write_latency_seconds_bucket[5m]))
        labels: {operation: write, quantile: "0.5"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_write_latency_seconds_bucket[5m]))
        labels: {operation: write, quantile: "0.75"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_write_latency_seconds_bucket[5m]))
        labels: {operation: write, quantile: "0.95"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_write_latency_seconds_bucket[5m]))
        labels: {operation: write, quantile: "0.99"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_write_latency_seconds_bucket[5m]))
        labels: {operation: write, quantile: "0.999"}
      - record: cassandra_client_request_latency_seconds_count
        expr: helenus_write_latency_seconds_count
        labels: {operation: write}
      - record: cassandra_client_request_latency_seconds_sum
        expr: helenus_write_latency_seconds_sum
        labels: {operation: write}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_range_latency_seconds_bucket[5m]))
        labels: {operation: rangeslice, quantile: "0.5"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_range_latency_seconds_bucket[5m]))
        labels: {operation: rangeslice, quantile: "0.75"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_range_latency_seconds_bucket[5m]))
        labels: {operation: rangeslice, quantile: "0.95"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_range_latency_seconds_bucket[5m]))
        labels: {operation: rangeslice, quantile: "0.99"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_range_latency_seconds_bucket[5m]))
        labels: {operation: rangeslice, quantile: "0.999"}
      - record: cassandra_client_request_latency_seconds_count
        expr: helenus_range_latency_seconds_count
        labels: {operation: rangeslice}
      - record: cassandra_client_request_latency_seconds_sum
        expr: helenus_range_latency_seconds_sum
        labels: {operation: rangeslice}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_cas_read_latency_seconds_bucket[5m]))
        labels: {operation: casread, quantile: "0.5"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_cas_read_latency_seconds_bucket[5m]))
        labels: {operation: casread, quantile: "0.75"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_cas_read_latency_seconds_bucket[5m]))
        labels: {operation: casread, quantile: "0.95"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_cas_read_latency_seconds_bucket[5m]))
        labels: {operation: casread, quantile: "0.99"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_cas_read_latency_seconds_bucket[5m]))
        labels: {operation: casread, quantile: "0.999"}
      - record: cassandra_client_request_latency_seconds_count
        expr: helenus_cas_read_latency_seconds_count
        labels: {operation: casread}
      - record: cassandra_client_request_latency_seconds_sum
        expr: helenus_cas_read_latency_seconds_sum
        labels: {operation: casread}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_cas_write_latency_seconds_bucket[5m]))
        labels: {operation: caswrite, quantile: "0.5"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_cas_write_latency_seconds_bucket[5m]))
        labels: {operation: caswrite, quantile: "0.75"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_cas_write_latency_seconds_bucket[5m]))
        labels: {operation: caswrite, quantile: "0.95"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_cas_write_latency_seconds_bucket[5m]))
        labels: {operation: caswrite, quantile: "0.99"}
      - record: cassandra_client_request_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_cas_write_latency_seconds_bucket[5m]))
        labels: {operation: caswrite, quantile: "0.999"}
      - record: cassandra_client_request_latency_seconds_count
        expr: helenus_cas_write_latency_seconds_count
        labels: {operation: caswrite}
      - record: cassandra_client_request_latency_seconds_sum
        expr: helenus_cas_write_latency_seconds_sum
        labels: {operation: caswrite}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_table_read_latency_seconds_bucket[5m]))
        labels: {operation: read, table_type: table, quantile: "0.5"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_table_read_latency_seconds_bucket[5m]))
        labels: {operation: read, table_type: table, quantile: "0.75"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_table_read_latency_seconds_bucket[5m]))
        labels: {operation: read, table_type: table, quantile: "0.95"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_table_read_latency_seconds_bucket[5m]))
        labels: {operation: read, table_type: table, quantile: "0.99"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_table_read_latency_seconds_bucket[5m]))
        labels: {operation: read, table_type: table, quantile: "0.999"}
      - record: cassandra_table_operation_latency_seconds_count
        expr: helenus_table_read_latency_seconds_count
        labels: {operation: read, table_type: table}
      - record: cassandra_table_operation_latency_seconds_sum
        expr: helenus_table_read_latency_seconds_sum
        labels: {operation: read, table_type: table}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.5, rate(helenus_table_write_latency_seconds_bucket[5m]))
        labels: {operation: write, table_type: table, quantile: "0.5"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.75, rate(helenus_table_write_latency_seconds_bucket[5m]))
        labels: {operation: write, table_type: table, quantile: "0.75"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.95, rate(helenus_table_write_latency_seconds_bucket[5m]))
        labels: {operation: write, table_type: table, quantile: "0.95"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.99, rate(helenus_table_write_latency_seconds_bucket[5m]))
        labels: {operation: write, table_type: table, quantile: "0.99"}
      - record: cassandra_table_operation_latency_seconds
        expr: histogram_quantile(0.999, rate(helenus_table_write_latency_seconds_bucket[5m]))
        labels: {operation: write, table_type: table, quantile: "0.999"}
      - record: cassandra_table_operation_latency_seconds_count
        expr: helenus_table_write_latency_seconds_count
        labels: {operation: write, table_type: table}
      - record: cassandra_table_operation_latency_seconds_sum
        expr: helenus_table_write_latency_seconds_sum
        labels: {operation: write, table_type: table}
      - record: cassandra_table_live_disk_space_bytes
        expr: helenus_table_load_bytes
        labels: {table_type: table}
      - record: cassandra_table_disk_space_bytes
        expr: helenus_table_load_bytes
        labels: {table_type: table}
      - record: cassandra_table_live_sstables
        expr: helenus_table_sstables
        labels: {table_type: table}
      - record: cassandra_table_memtable_live_bytes
        expr: helenus_table_memtable_bytes
        labels: {table_type: table}
      - record: cassandra_table_estimated_pending_compactions
        expr: helenus_table_compactions_pending
        labels: {table_type: table}
      - record: cassandra_table_tombstones_scanned
        expr: helenus_table_tombstones_per_read_p99
        labels: {table_type: table, quantile: "0.99"}
      # Each node reports 1 for itself, and 0 for each member that it considers down. Public alerts expect the member
      # in exported_endpoint, which is what Prometheus calls the exporter's label endpoint on Kubernetes.
      - record: cassandra_endpoint_active
        expr: >-
          label_replace(
            label_replace(helenus_peers_down * 0 + 1, "endpoint", "$1", "instance", "(.*)")
            or label_replace(helenus_peer_down * 0, "endpoint", "$1", "peer", "(.*)"),
          "exported_endpoint", "$1", "endpoint", "(.*)")
      - record: cassandra_storage_load_bytes
        expr: helenus_load_bytes
      - record: cassandra_storage_hints_total
        expr: helenus_hints_stored_total
      - record: cassandra_storage_exceptions_total
        expr: helenus_errors_logged_total
      - record: cassandra_storage_filesystem_bytes_total
        expr: helenus_host_disk_total_bytes
      - record: cassandra_storage_filesystem_usable_bytes
        expr: helenus_host_disk_free_bytes
      - record: cassandra_commit_log_size_bytes
        expr: helenus_commit_log_bytes
      - record: cassandra_compaction_completed_total
        expr: helenus_compactions_total
      - record: cassandra_client_native_connections
        expr: helenus_connections
      - record: cassandra_thread_pool_active_tasks
        expr: helenus_pool_active
      - record: cassandra_thread_pool_pending_tasks
        expr: helenus_pool_pending
      - record: cassandra_thread_pool_blocked_tasks
        expr: helenus_pool_blocked
      - record: cassandra_thread_pool_completed_tasks_total
        expr: helenus_pool_completed_total
      - record: cassandra_cache_capacity_bytes
        expr: helenus_cache_capacity_bytes
      - record: cassandra_cache_estimated_size_bytes
        expr: helenus_cache_size_bytes
      - record: cassandra_cache_entries
        expr: helenus_cache_entries
      - record: cassandra_cache_hits_total
        expr: helenus_cache_hits_total
      - record: cassandra_cache_requests_total
        expr: helenus_cache_requests_total
      - record: cassandra_client_request_timeouts_total
        expr: >-
          label_replace(sum without (kind) (helenus_failed_requests_total{kind="timeout", operation!="other"}),
          "operation", "rangeslice", "operation", "scan")
      # Nodes of release 0.6 do not count these by operation.
      - record: cassandra_client_request_unavailable_exceptions_total
        expr: >-
          label_replace(sum without (kind) (helenus_failed_requests_total{kind="unavailable", operation!="other"}),
          "operation", "rangeslice", "operation", "scan")
          or on (job, instance) helenus_unavailable_total
      # Unlike Cassandra's failures, these include timeouts and unavailable errors.
      - record: cassandra_client_request_failures_total
        expr: helenus_read_errors_total
        labels: {operation: read}
      - record: cassandra_client_request_failures_total
        expr: helenus_write_errors_total
        labels: {operation: write}
      - record: cassandra_dropped_messages_total
        expr: label_replace(helenus_messages_dropped_total, "message_type", "$1", "verb", "(.*)")
