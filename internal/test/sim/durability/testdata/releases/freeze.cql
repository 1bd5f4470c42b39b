-- The statements of TestFreeze. An empty line ends a section, and $ is the number of the round.
-- The small chunks of ks.indexed give its SSTables a chunk index.

== schema
CREATE TYPE ks.point (x int, label text);
CREATE TABLE ks.types (k int PRIMARY KEY, a ascii, b bigint, bl blob, bo boolean, d date, de decimal, do double,
  du duration, f float, i inet, s smallint, t text, ti time, ts timestamp, tu timeuuid, ty tinyint, u uuid, vi varint,
  l list<int>, st set<text>, m map<text, frozen<list<int>>>, tp tuple<int, text>, p point, fp frozen<point>);
CREATE TABLE ks.wide (k text, j int, c int, d text, s int STATIC, v int CHECK v >= 0, old text,
  PRIMARY KEY ((k, j), c, d)) WITH CLUSTERING ORDER BY (c DESC, d ASC) AND comment = 'frozen'
  AND compression = {'class': 'ZstdCompressor'} AND compaction = {'class': 'LeveledCompactionStrategy'};
CREATE TABLE ks.counters (k int PRIMARY KEY, n counter) WITH compression = {'enabled': false};
CREATE TABLE ks.pending (k text PRIMARY KEY);
CREATE TABLE ks.fed (k int PRIMARY KEY);
CREATE TABLE ks.super (key blob, column1 text, column2 text, value blob, PRIMARY KEY (key, column1, column2))
  WITH thrift = {'layout': 'super'};
CREATE TABLE ks.indexed (k int, c int, n int, s text, word text, m map<text, int>, v vector<float, 3>,
  PRIMARY KEY (k, c)) WITH compression = {'class': 'LZ4Compressor', 'chunk_length_in_kb': 1};
CREATE INDEX ON ks.indexed (s);
CREATE INDEX ON ks.indexed (ENTRIES(m)) USING 'sai';
CREATE INDEX ON ks.indexed (n) USING 'sai';
CREATE INDEX ON ks.indexed (v) USING 'sai' WITH OPTIONS = {'similarity_function': 'euclidean'};
CREATE CUSTOM INDEX ON ks.indexed (word) USING 'org.apache.cassandra.index.sasi.SASIIndex';
CREATE MATERIALIZED VIEW ks.by_n AS SELECT n, k, c FROM ks.indexed
  WHERE n IS NOT NULL AND k IS NOT NULL AND c IS NOT NULL PRIMARY KEY (n, k, c);
CREATE FUNCTION ks.plus (a int, b int) RETURNS NULL ON NULL INPUT RETURNS int LANGUAGE java AS 'return a + b;';
CREATE AGGREGATE ks.total (int) SFUNC plus STYPE int INITCOND 0;

== roles
CREATE KEYSPACE secret WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
CREATE TABLE secret.masked (k int, c text MASKED WITH mask_inner(1, 0), PRIMARY KEY (k, c));
BEGIN BATCH INSERT INTO secret.masked (k, c) VALUES (1, 'a1') INSERT INTO secret.masked (k, c) VALUES (1, 'b2')
  INSERT INTO secret.masked (k, c) VALUES (1, 'c3') INSERT INTO secret.masked (k, c) VALUES (1, 'd4') APPLY BATCH;
CREATE ROLE readers;
CREATE ROLE ann WITH LOGIN = true AND PASSWORD = 'abc';
GRANT SELECT ON KEYSPACE secret TO readers;
GRANT readers TO ann;

== changes
ALTER TABLE ks.wide DROP old;
ALTER TABLE ks.wide ADD old text;
ALTER TYPE ks.point ADD y int;
INSERT INTO ks.pending (k) VALUES ('truncated');
TRUNCATE ks.pending;

== round
INSERT INTO ks.types (k, a, b, bl, bo, d, de, do, du, f, i, s, t, ti, ts, tu, ty, u, vi, l, st, m, tp, p, fp)
  VALUES ($, 'a$', -$1, 0x0$ff, true, '2026-01-1$', 1.$5, 2.$5, 1mo$d3ns, 3.$5, '10.0.0.$', -$2, 'é$', '12:00:0$',
  '2026-01-01 00:00:0$+0000', 5000000$-0000-1000-8000-000000000000, $, 0000000$-0000-4000-8000-000000000000,
  $123456789012345678901234567890, [$, 1], {'a', 'b$'}, {'k': [$]}, ($, 't'), {x: $, label: 'p'}, {x: $});
UPDATE ks.types SET l = l + [$], st = st - {'a'}, m['m$'] = [$], p.x = 1$, t = null WHERE k = 0;
INSERT INTO ks.wide (k, j, c, d, s, v, old) VALUES ('p', 1, $0, 'a', $, $, 'old$') USING TTL 8700000;
INSERT INTO ks.wide (k, j, c, d, v) VALUES ('p', 1, $1, '', $) USING TIMESTAMP 100$;
INSERT INTO ks.wide (k, j, c, d, v) VALUES ('p', 1, $2, 'deleted row', $);
INSERT INTO ks.wide (k, j, c, d, v) VALUES ('p', 1, $5, 'deleted range', $);
INSERT INTO ks.wide (k, j, c, d, v) VALUES ('deleted', $, 0, 'partition', $);
DELETE FROM ks.wide WHERE k = 'p' AND j = 1 AND c = $2 - 10 AND d = 'deleted row';
DELETE FROM ks.wide WHERE k = 'p' AND j = 1 AND c > $3 - 10 AND c <= $5 - 10;
DELETE FROM ks.wide WHERE k = 'deleted' AND j = $ - 1;
INSERT INTO ks.wide (k, j, c, d, v) VALUES ('conditional', 1, $, 'a', $) IF NOT EXISTS;
UPDATE ks.counters SET n = n + 1$ WHERE k = 0;
UPDATE ks.counters SET n = n - 7 WHERE k = $;
INSERT INTO ks.super (key, column1, column2, value) VALUES (0x00, 'a', 'b$', 0x0$);
UPDATE ks.indexed SET n = 10$, s = 's1' WHERE k = 1 AND c = 1;

== interrupted
INSERT INTO ks.pending (k) VALUES ('round') IF NOT EXISTS;
BEGIN BATCH INSERT INTO ks.pending (k) VALUES ('batch1') INSERT INTO ks.pending (k) VALUES ('batch2') APPLY BATCH;

== queries
SELECT * FROM ks.types;
SELECT k, j, c, d, s, v, old, writetime(v), ttl(v) / 86400 FROM ks.wide;
SELECT * FROM ks.counters;
SELECT * FROM ks.super;
SELECT extensions FROM system_schema.tables WHERE keyspace_name = 'ks' AND table_name = 'super';
SELECT * FROM ks.indexed;
SELECT * FROM ks.by_n;
SELECT c FROM ks.indexed WHERE s = 's1';
SELECT c FROM ks.indexed WHERE m['k1'] = 1;
SELECT c FROM ks.indexed WHERE n > 2 AND n < 19;
SELECT c FROM ks.indexed WHERE word LIKE 'word1%';
SELECT c FROM ks.indexed ORDER BY v ANN OF [19.2, 1, 5.1] LIMIT 5;
SELECT total(n) FROM ks.indexed WHERE k = 2;
SELECT comment, compaction['class'], compression['class'] FROM system_schema.tables
  WHERE keyspace_name = 'ks' AND table_name = 'wide';

-- The end.
