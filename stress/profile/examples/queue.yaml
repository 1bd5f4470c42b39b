# A queue. Every acknowledged task leaves a tombstone, which reads of the head must skip.
# Try: ctl stress user profile=queue.yaml 'ops(insert=1,head=1,ack=1)' n=100k -pop 'dist=uniform(1..100)'
keyspace: work
replicas: 3                         # or one per node, in a smaller cluster
table: tasks
table_definition: |
  CREATE TABLE tasks (
    queue bigint,
    id timeuuid,
    payload blob,
    PRIMARY KEY (queue, id)
  )
columnspec:
  - name: id
    cluster: fixed(100)
  - name: payload
    size: uniform(50..300)
insert:
  batchtype: UNLOGGED
  select: fixed(1)/100
queries:
  head:
    cql: SELECT * FROM tasks WHERE queue = ? LIMIT 10
    fields: samerow
  ack:
    cql: DELETE FROM tasks WHERE queue = ? AND id = ?
    fields: samerow
