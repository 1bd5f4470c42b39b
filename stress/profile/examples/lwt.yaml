# Lightweight transactions: unique user names, and compare-and-set.
# Try: ctl stress user profile=lwt.yaml 'ops(insert=1,change=1,get=4)' n=20k cl=QUORUM -pop 'dist=uniform(1..10k)'
keyspace: accounts
replicas: 3                         # or one per node, in a smaller cluster
table: users
table_definition: |
  CREATE TABLE users (
    name text PRIMARY KEY,
    email text,
    version int
  )
columnspec:
  - name: name
    size: uniform(8..20)
  - name: email
    size: uniform(12..40)
    text: words
insert:
  condition: IF version = null
queries:
  change:                           # reads the current version first
    cql: UPDATE users SET email = ?, version = ? WHERE name = ? IF version = ?
    fields: samerow
  get:
    cql: SELECT * FROM users WHERE name = ?
    fields: samerow
