# Prometheus alert rules; load them with rule_files: [alerts.yml]. The annotation "do" gives the remedy.
# The rules work with any job names and any number of clusters. Each target needs its own pair of job and instance.
groups:
  - name: helenus
    # With Prometheus's default of a minute, an alert about requests could take more than two minutes.
    interval: 30s
    rules:
      # The alerts join on helenus:node, which these rules derive from helenus_node_info. They must stay first.
      - record: helenus:node_seen:timestamp
        expr: timestamp(helenus_node_info)
      # The newest labels of each target, for a day, so that a node that is down still belongs to its cluster.
      - record: helenus:node_identified
        expr: >-
          group by (job, instance, cluster_name, cluster_id, datacenter, rack) (
            topk by (job, instance) (1, max_over_time(helenus:node_seen:timestamp[1d]))
          )
      # Nodes without helenus_node_info: those of release 0.6, and those that are not members yet. A target that has
      # not responded for a day is known to be a node only if its job is named helenus.
      - record: helenus:node_unidentified
        expr: >-
          group by (job, instance, cluster_name, datacenter, rack) (topk by (job, instance) (1,
            helenus_load_bytes
            or on (job, instance) up{job="helenus"}
            or on (job, instance) (up and on (job, instance) last_over_time(helenus_load_bytes[1d]))
          )) unless on (job, instance) helenus:node_identified
      # The cluster of each job that scrapes only one.
      - record: helenus:job_cluster
        expr: >-
          group by (job, cluster_name, cluster_id) (helenus:node_identified)
          and on (job) count by (job) (group by (job, cluster_name, cluster_id) (helenus:node_identified)) == 1
      # 1 for each node. An unidentified node belongs to the cluster of its job, or else the job's name is its cluster_id.
      - record: helenus:node
        expr: >-
          helenus:node_identified
          or on (job, instance) helenus:node_unidentified * on (job) group_left (cluster_name, cluster_id) helenus:job_cluster
          or on (job, instance) label_replace(helenus:node_unidentified, "cluster_id", "$1", "job", "(.*)")
      # 1 for each job that scrapes a running member of a cluster.
      - record: helenus:cluster
        expr: group by (job, cluster_name, cluster_id) (helenus:node and on (job, instance) helenus_peers_down)

      # The requests of the last two minutes. increase() misses the first value of a new series, so that counts in full,
      # but only if the node was scraped without it. Otherwise the node is new to Prometheus, and its counts may be old.
      - record: helenus:scrapes:count2m
        expr: max by (job, instance) (count_over_time(helenus_requests_total[2m]))
      - record: helenus:requests:increase2m
        expr: >-
          sum by (job, instance, keyspace, table, operation) (
            (helenus_table_requests_total unless helenus_table_requests_total offset 2m)
            and on (job, instance) helenus_requests_total offset 2m
            or helenus_table_requests_total
            and count_over_time(helenus_table_requests_total[2m]) < on (job, instance) group_left () helenus:scrapes:count2m
            or increase(helenus_table_requests_total[2m])
          )
      - record: helenus:failed_requests:increase2m
        expr: >-
          sum by (job, instance, keyspace, table, operation) (
            (helenus_table_failed_requests_total{kind!="client"} unless helenus_table_failed_requests_total offset 2m)
            and on (job, instance) helenus_requests_total offset 2m
            or helenus_table_failed_requests_total{kind!="client"}
            and count_over_time(helenus_table_failed_requests_total{kind!="client"}[2m]) < on (job, instance) group_left () helenus:scrapes:count2m
            or increase(helenus_table_failed_requests_total{kind!="client"}[2m])
          )
      - record: helenus:slow_requests:increase2m
        expr: >-
          sum by (job, instance, keyspace, table, operation) (
            (helenus_table_slow_requests_total unless helenus_table_slow_requests_total offset 2m)
            and on (job, instance) helenus_requests_total offset 2m
            or helenus_table_slow_requests_total
            and count_over_time(helenus_table_slow_requests_total[2m]) < on (job, instance) group_left () helenus:scrapes:count2m
            or increase(helenus_table_slow_requests_total[2m])
          )
      # The failed and the slow requests that are over 0.5% of their kind. Those without a table are compared with all.
      - record: helenus:failed_requests:excess
        expr: >-
          helenus:failed_requests:increase2m{table!=""} > 0.005 * helenus:requests:increase2m
          or helenus:failed_requests:increase2m{table=""}
          > on (job, instance) group_left () 0.005 * sum by (job, instance) (helenus:requests:increase2m)
      - record: helenus:slow_requests:excess
        expr: helenus:slow_requests:increase2m > 0.005 * helenus:requests:increase2m
      - record: helenus:failed_requests:by_table
        expr: >-
          sum by (job, cluster_name, cluster_id, keyspace, table, operation) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus:failed_requests:excess
          )
      - record: helenus:slow_requests:by_table
        expr: >-
          sum by (job, cluster_name, cluster_id, keyspace, table, operation) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus:slow_requests:excess
          )

      # These two alerts need ten requests in the cluster. Tables with fewer than five are listed only if they have ten
      # together. Otherwise a single error on one table would fire as soon as another table had an incident.
      - alert: HelenusRequestsFailing
        expr: >-
          helenus:failed_requests:by_table >= 5
          and on (cluster_id) sum by (cluster_id) (helenus:failed_requests:by_table) >= 10
          or helenus:failed_requests:by_table
          and on (cluster_id) sum by (cluster_id) (helenus:failed_requests:by_table < 5) >= 10
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value | printf "%.0f" }} requests ({{ $labels.operation }}{{ if $labels.table }} on
            {{ $labels.keyspace }}.{{ $labels.table }}{{ end }}) failed in two minutes
          do: ctl doctor names the errors, the roles, and the node that causes them.
      - alert: HelenusRequestsSlow
        expr: >-
          helenus:slow_requests:by_table >= 5
          and on (cluster_id) sum by (cluster_id) (helenus:slow_requests:by_table) >= 10
          or helenus:slow_requests:by_table
          and on (cluster_id) sum by (cluster_id) (helenus:slow_requests:by_table < 5) >= 10
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value | printf "%.0f" }} requests ({{ $labels.operation }}{{ if $labels.table }} on
            {{ $labels.keyspace }}.{{ $labels.table }}{{ end }}) took over a second in two minutes
          do: ctl doctor names the roles and any slow node. Find the statement with ctl statements --sort p99.
      - alert: HelenusNodeDown
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down"
          do: Restart it. If it is permanently lost, replace it (docs/operations/topology.md).
      # Each restart resets the connections of clients, and HelenusNodeDown begins to wait again.
      - alert: HelenusNodeRestarting
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          changes(process_start_time_seconds[5m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted at least three times in five minutes"
          do: Find the cause in its log, or in the kernel's if it was killed. Stop the node until it is fixed.
      # A node that is cut off considers all others down, so it takes half of the nodes to blame one. A node whose
      # port is blocked only for inbound connections stays up, and shows in helenus_peer_unreachable.
      - alert: HelenusPeerUnreachable
        expr: >-
          count by (job, cluster_name, cluster_id, peer) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) (helenus_peer_down or helenus_peer_unreachable)
          ) and on (cluster_id, peer) (
            count by (cluster_id, peer) (helenus:node * on (job, instance) group_right (cluster_id) (helenus_peer_down or helenus_peer_unreachable)) * 2
            >= on (cluster_id) group_left count by (cluster_id) (helenus:node * on (job, instance) group_right (cluster_id) helenus_peers_down)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: At least half of the nodes cannot reach {{ $labels.peer }}
          do: If it is running, open its internode port for TCP and UDP. ctl doctor shows which nodes cannot connect.
      - alert: HelenusLinkBroken
        expr: >-
          count by (job, cluster_name, cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_peer_unreachable
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} links between running nodes do not work"
          do: ctl doctor shows which nodes cannot connect to which. Open the internode port between them for TCP and UDP.
      - alert: HelenusPeersDown
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_peers_down > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} considers {{ $value }} of the other nodes down"
          do: Run ctl status on that node, and ctl doctor.
      - alert: HelenusTopologyChangeStalled
        expr: >-
          max by (job, cluster_name, cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_topology_change
          ) > 0 and on (cluster_id) sum by (cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_id) rate(helenus_streamed_bytes_total[15m])
          ) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A topology change is running, but no data is being streamed
          do: ctl movement status shows what it waits for. See docs/operations/topology.md.
      - alert: HelenusUnbalanced
        expr: >-
          max by (job, cluster_name, cluster_id, node, by) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_balance_skew_ratio
          ) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanize }} times its share of {{ $labels.by }}"
          do: Run ctl balance run, or turn on ctl balance auto. See docs/operations/balance.md.
      - alert: HelenusCompactionBacklog
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_compactions_pending > 32
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} pending compactions"
          do: ctl doctor says whether throttling, the disk or the load is the cause.
      # The period is that of HelenusRequestsFailing, so that both clear together.
      - alert: HelenusUnavailable
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          increase(helenus_unavailable_total[2m]) >= 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests because too few replicas are up"
          do: Find the nodes that are down with ctl status, and start them.
      - alert: HelenusWritesRefused
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_writes_refused > 0
        labels: {severity: critical}
        annotations:
          summary: Writes are failing on the disks of {{ $labels.instance }}
          do: ctl status shows the cause. Free some space, or replace the disk.
      - alert: HelenusDiskFillsUp
        # Garbage that the node reclaims by itself does not count: it may take half of the remaining space.
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_disk_unreclaimable_ratio > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} at {{ $labels.instance }} is {{ $value | humanizePercentage }} full, not counting garbage that the node reclaims"
          do: ctl diskusage shows what takes the space. Clear old snapshots (ctl listsnapshots), add nodes, or use larger disks.
      - alert: HelenusDiskAlmostFull
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          (helenus_host_disk_free_bytes / helenus_host_disk_total_bytes) < 0.05
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.directory }} at {{ $labels.instance }} has {{ $value | humanizePercentage }} free"
          do: ctl diskusage shows what takes the space, and ctl doctor says why garbage is not reclaimed.
      - alert: HelenusCorruptSSTable
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_corrupt_sstable > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.file }} of {{ $labels.keyspace }}.{{ $labels.table }} at {{ $labels.instance }} cannot be read"
          do: It has not healed by itself. ctl recover on that node says whether it is corrupt or has I/O errors that may pass.
      - alert: HelenusLostData
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_lost_data > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read data of {{ $labels.keyspace }}.{{ $labels.table }}"
          do: ctl recover on that node says whether the data is lost or has I/O errors that may pass. The node does not serve the affected ranges.
      - alert: HelenusRepairLate
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_repair_time_left_seconds < 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.keyspace }}.{{ $labels.table }} is overdue for repair, or will be within a day"
          do: ctl repair status shows what is delaying repair.
      - alert: HelenusHintsRefused
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          increase(helenus_hints_refused_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has stopped storing hints for a node that is down"
          do: Restart that node. The next repair restores the writes that it missed.
      - alert: HelenusBacklogOld
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_backlog_age_seconds{queue=~"hints|batchlog"} > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The queue {{ $labels.queue }} of {{ $labels.instance }} is {{ $value | humanizeDuration }} old
          do: Start the nodes that are down. ctl listpendinghints --size and ctl tpstats --backlog show whether it shrinks.
      - alert: HelenusOverloaded
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          rate(helenus_requests_overloaded_total[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is overloaded and is rejecting requests"
          do: Look for hot partitions in the console. If the load is even, add nodes.
      # This rule does not wait, because the node has already stalled several times when it is called slow.
      - alert: HelenusNodeStalls
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_slow_node{resource="process"} > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls again and again, which delays the clients that use it"
          do: ctl doctor has the figures and the remedy.
      - alert: HelenusSlowNode
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_slow_node{resource!="process"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.resource }} of {{ $labels.instance }} is much slower than that of its peers
          do: ctl doctor has the figures and the remedy. Fix the node before you stop another one.
      - alert: HelenusSlowReads
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          histogram_quantile(0.99, sum by (job, instance, le) (rate(helenus_read_latency_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The p99 read latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}
          do: Find the statement with ctl statements --sort p99, and the partitions with ctl profileload.
      - alert: HelenusPanic
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          increase(helenus_panics_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: A request panicked on {{ $labels.instance }}
          do: This is a bug in Helenus, but the node keeps running. Please report it with the node's log.
      - alert: HelenusMisroutedRequests
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          increase(helenus_misrouted_requests_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} rejected requests for tokens that it does not replicate"
          do: This is a bug in Helenus. Please report it with the node's error log, and run ctl verify on every node.
      - alert: HelenusUnsafeStepRefused
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          increase(helenus_unsafe_steps_refused_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refused a step that could destroy data: {{ $labels.step }}"
          do: This is a bug in Helenus. Please report it with the node's error log. The node has not taken the step, and keeps serving.
      - alert: HelenusAuditLogFailing
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          (increase(helenus_audit_write_errors_total[5m]) + increase(helenus_audit_dropped_records_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log {{ $labels.log }}"
          do: Check the free space and health of the disk that ctl getauditlog names. See docs/operations/security.md.
      - alert: HelenusFailedLogins
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          rate(helenus_auth_logins_total{result="failure"}[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Logins keep failing on {{ $labels.instance }}
          do: An application has an old password, or somebody is guessing. The audit log has the addresses.
      - alert: HelenusClockSkew
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          abs(helenus_clock_skew_seconds) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from the other nodes' by {{ $value | humanizeDuration }}
          do: Check its time synchronization (NTP). ctl status shows the skew of each node.
      - alert: HelenusTimestampsAhead
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_clock_timestamps_ahead_seconds > 30
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Write timestamps of {{ $labels.instance }} are {{ $value | humanizeDuration }} ahead of its clock
          do: A clock was set back, and no majority of nodes confirms the time. Check the clock, and restart the node if it is the only one.
      - alert: HelenusCertificateExpiring
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          (helenus_certificate_remaining_seconds{renewal="manual"} < 14 * 86400 or helenus_certificate_remaining_seconds < 0)
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.use }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          do: For the CA, run ctl cert rotate-ca. Otherwise replace the keystore and run ctl reloadssl.
      # Every node reports the leader's last check, so the newest report counts.
      # Raise the 15 minutes if --archive-interval is over 5 minutes.
      - alert: HelenusBackupBehind
        expr: >-
          helenus:cluster * on (cluster_id) group_left () (time() - max by (cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_id) helenus_backup_restorable_timestamp_seconds
          )) > 900
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The backup cannot restore the writes of the last 15 minutes
          do: ctl backup status names the cause. See docs/operations/backup.md.
      - alert: HelenusBackupDiverged
        expr: >-
          max by (job, cluster_name, cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_backup_diverged
          ) > 0
        labels: {severity: critical}
        annotations:
          summary: The backup has stopped, because the cluster was rolled back or cloned
          do: If it succeeds the original, run ctl backup enable --new-history. If it is a copy, run ctl backup disable.
      - alert: HelenusBackupUploadFailing
        expr: >-
          helenus:node * on (job, instance) group_right (cluster_name, cluster_id, datacenter, rack)
          helenus_backup_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The backup uploads of {{ $labels.instance }} fail or lag behind
          do: ctl backup status shows the error. Check the node's credentials, and its network path or mount.
      - alert: HelenusBackupDegraded
        expr: >-
          max by (job, cluster_name, cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_backup_degraded
          ) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Some restore times need objects that the bucket has lost or archived
          do: ctl backup status names the times. Exempt the backup from the bucket's lifecycle rules.
      - alert: HelenusBackupDrillFailing
        expr: >-
          max by (job, cluster_name, cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_backup_drill_failing
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: The last restore drill failed, or the scheduled drills are not running
          do: ctl backup status shows the result. Fix the cause, then run ctl backup drill.
      - alert: HelenusFeedFailing
        expr: >-
          max by (job, cluster_name, cluster_id, feed) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_feed_failing
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The changefeed {{ $labels.feed }} fails, lags behind, has changes that its consumer cannot apply, or is paused in a possible clone
          do: ctl feed status shows the cause, the remedy and the remaining retention. See docs/operations/changefeeds.md.
      # The severity is that of the finding.
      - alert: HelenusDoctorFinding
        expr: >-
          max by (job, cluster_name, cluster_id, rule, severity) (
            helenus:node * on (job, instance) group_right (cluster_name, cluster_id) helenus_doctor_findings
          ) > 0
        annotations:
          summary: "The doctor reports {{ $labels.rule }}"
          do: ctl doctor shows the nodes, the cause and the remedy.
      - alert: HelenusDoctorSilent
        expr: >-
          helenus:cluster unless on (cluster_id) time() - max by (cluster_id) (
            helenus:node * on (job, instance) group_right (cluster_id) helenus_doctor_last_run_timestamp_seconds
          ) < 900
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: No node runs the doctor
          do: Scrape all nodes, check doctor_interval, and search the logs for "periodic doctor run failed".
