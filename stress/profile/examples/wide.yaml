# Wide rows: the messages of chat rooms, written one at a time and read by the page.
# Try: ctl stress user profile=wide.yaml 'ops(insert=4,newest=1,older=1)' n=100k -pop seq=1..1k
keyspace: chat
replicas: 3                         # or one per node, in a smaller cluster
varied: true                        # otherwise rows with uuid keys repeat the same values
table: messages
table_definition: |
  CREATE TABLE messages (
    room uuid,
    sent timeuuid,
    author bigint,
    body text,
    PRIMARY KEY (room, sent)
  ) WITH CLUSTERING ORDER BY (sent DESC)
columnspec:
  - name: sent
    cluster: fixed(200)
  - name: body
    size: exp(20..1000)
    text: words
insert:
  batchtype: UNLOGGED
  select: fixed(1)/200
queries:
  newest:
    cql: SELECT * FROM messages WHERE room = ? LIMIT 20
    fields: samerow
  older:
    cql: SELECT * FROM messages WHERE room = ? AND sent < ? LIMIT 20
    fields: samerow
