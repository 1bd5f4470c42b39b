# Customer orders, with a map, a user-defined type and natural-looking text.
# Try: ctl stress user profile=orders.yaml 'ops(insert=1,recent=4,pay=1)' n=100k -pop seq=1..10k --verify
keyspace: shop
replicas: 3                         # or one per node, in a smaller cluster
varied: true                        # otherwise rows with uuid keys repeat the same values
table: orders
table_definition: |
  CREATE TABLE orders (
    customer uuid,
    placed timeuuid,
    state text,
    sent_to frozen<address>,
    items map<int, int>,
    note text,
    PRIMARY KEY (customer, placed)
  ) WITH CLUSTERING ORDER BY (placed DESC)
extra_definitions:
  - CREATE TYPE address (street text, town text)
columnspec:
  - name: placed
    cluster: exp(1..40)             # most customers have few orders
  - name: state
    size: fixed(4)
    population: uniform(1..5)
  - name: sent_to
    size: uniform(8..24)
    text: words
  - name: items
    size: uniform(1..5)
    population: uniform(1..10k)
  - name: note
    size: exp(0..400)
    text: words                     # compresses like natural text
insert:
  partitions: fixed(1)
  batchtype: UNLOGGED
queries:
  recent:
    cql: SELECT * FROM orders WHERE customer = ? LIMIT 10
    fields: samerow
  pay:
    cql: UPDATE orders SET state = ? WHERE customer = ? AND placed = ? IF EXISTS
    fields: samerow
