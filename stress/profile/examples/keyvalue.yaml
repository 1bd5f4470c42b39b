# A key-value store, such as for sessions.
# Try: ctl stress user profile=keyvalue.yaml 'ops(insert=1,get=4)' n=100k -pop seq=1..10k
keyspace: sessions
replicas: 3                         # or one per node, in a smaller cluster
varied: true                        # otherwise rows with uuid keys repeat the same values
table: items
table_definition: |
  CREATE TABLE items (
    key uuid PRIMARY KEY,
    value blob
  )
columnspec:
  - name: value
    size: gaussian(100..900)
queries:
  get:
    cql: SELECT value FROM items WHERE key = ?
    fields: samerow
