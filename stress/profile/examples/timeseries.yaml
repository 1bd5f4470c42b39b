# Sensor readings, with one partition per device and day.
# Try: ctl stress explain timeseries.yaml
keyspace: metrics
replicas: 3                         # or one per node, in a smaller cluster
varied: true                        # otherwise rows with uuid keys repeat the same values
table: measurements
table_definition: |
  CREATE TABLE measurements (
    device uuid,
    day date,
    at timestamp,
    temperature double,
    humidity double,
    state text,
    PRIMARY KEY ((device, day), at)
  ) WITH CLUSTERING ORDER BY (at DESC)
    AND compaction = {'class': 'TimeWindowCompactionStrategy', 'compaction_window_unit': 'DAYS', 'compaction_window_size': 1}
    AND default_time_to_live = 2592000
columnspec:
  - name: day
    population: uniform(20000..20030)
  - name: at
    cluster: fixed(48)              # rows per partition
  - name: state
    size: uniform(2..12)
    population: uniform(1..20)
insert:
  partitions: fixed(1)
  batchtype: UNLOGGED
  select: fixed(1)/48               # one measurement at a time, on average
queries:
  latest:
    cql: SELECT * FROM measurements WHERE device = ? AND day = ? LIMIT 1
    fields: samerow
  day:
    cql: SELECT at, temperature FROM measurements WHERE device = ? AND day = ?
    fields: samerow
