# Support tickets, searched with storage-attached indexes within a tenant and across tenants.
# Try: ctl stress user profile=search.yaml 'ops(insert=1,assigned=4,referenced=4)' n=100k -pop seq=1..100
keyspace: support
replicas: 3                         # or one per node, in a smaller cluster
varied: true
table: tickets
table_definition: |
  CREATE TABLE tickets (
    tenant uuid,
    id timeuuid,
    assignee int,
    priority int,
    reference bigint,
    subject text,
    PRIMARY KEY (tenant, id)
  )
extra_definitions:
  - CREATE CUSTOM INDEX IF NOT EXISTS ON tickets (assignee) USING 'StorageAttachedIndex'
  - CREATE CUSTOM INDEX IF NOT EXISTS ON tickets (priority) USING 'StorageAttachedIndex'
  - CREATE CUSTOM INDEX IF NOT EXISTS ON tickets (reference) USING 'StorageAttachedIndex'
columnspec:
  - name: id
    cluster: fixed(500)             # rows per partition
  - name: assignee
    population: uniform(1..100)
  - name: priority
    population: uniform(1..4)
  - name: subject
    size: uniform(20..80)
    text: words
insert:
  partitions: fixed(1)
  batchtype: UNLOGGED
  select: fixed(1)/500              # one ticket at a time, on average
queries:
  assigned:
    cql: SELECT id, subject FROM tickets WHERE tenant = ? AND assignee = ?
    fields: samerow
  referenced:
    cql: SELECT id, subject FROM tickets WHERE priority = ? AND reference = ?
    fields: samerow
