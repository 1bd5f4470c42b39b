# Daily page view counters.
# Try: ctl stress user profile=counters.yaml 'ops(insert=9,week=1)' n=100k -pop 'dist=zipf(1..10k)'
keyspace: site
replicas: 3                         # or one per node, in a smaller cluster
table: views
table_definition: |
  CREATE TABLE views (
    page text,
    day date,
    seen counter,
    PRIMARY KEY (page, day)
  ) WITH CLUSTERING ORDER BY (day DESC)
columnspec:
  - name: page
    size: uniform(10..40)
    text: words
  - name: day
    cluster: fixed(7)
    population: uniform(20000..20365)
  - name: seen
    population: fixed(1)
insert:
  partitions: fixed(1)
  select: fixed(1)/7
queries:
  week:
    cql: SELECT day, seen FROM views WHERE page = ? LIMIT 7
    fields: samerow
