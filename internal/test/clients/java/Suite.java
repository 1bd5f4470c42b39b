import com.datastax.oss.driver.api.core.CqlSession;
import com.datastax.oss.driver.api.core.cql.*;
import com.datastax.oss.driver.api.core.data.*;
import com.datastax.oss.driver.api.core.metadata.schema.TableMetadata;
import com.datastax.oss.driver.api.core.servererrors.*;
import com.datastax.oss.driver.api.core.type.UserDefinedType;
import java.math.*;
import java.net.*;
import java.nio.ByteBuffer;
import java.time.*;
import java.util.*;

/**
 * Tests a node with the Java driver and its default settings. The node's address is in
 * HELENUS_CQL (host:port). The same program passes against Apache Cassandra.
 */
public class Suite {
  static final String KEYSPACE = "java_" + UUID.randomUUID().toString().substring(0, 8);

  static void same(String what, Object got, Object want) {
    if (!Objects.equals(got, want)) throw new AssertionError(what + ": got " + got + ", want " + want);
  }

  static CqlSession connect(String keyspace) {
    String[] at = System.getenv("HELENUS_CQL").split(":");
    var builder = CqlSession.builder().addContactPoint(new InetSocketAddress(at[0], Integer.parseInt(at[1]))).withLocalDatacenter("datacenter1");
    return (keyspace == null ? builder : builder.withKeyspace(keyspace)).build();
  }

  static void values(CqlSession s) throws Exception {
    s.execute("CREATE TYPE address (street text, zip int)");
    UserDefinedType address = s.getMetadata().getKeyspace(KEYSPACE).get().getUserDefinedType("address").get();
    Map<String, Object> columns = new LinkedHashMap<>();
    columns.put("bigint", -(1L << 62));
    columns.put("blob", ByteBuffer.wrap(new byte[] {0, -1, -128}));
    columns.put("boolean", true);
    columns.put("date", LocalDate.of(1969, 7, 20));
    columns.put("decimal", new BigDecimal("-12.3400"));
    columns.put("double", 1.5e300);
    columns.put("duration", CqlDuration.newInstance(1, 2, 3_000_000_000L));
    columns.put("float", 0.5f);
    columns.put("inet", InetAddress.getByName("2001:db8::1"));
    columns.put("smallint", Short.MIN_VALUE);
    columns.put("text", "grüße €😀");
    columns.put("time", LocalTime.parse("23:59:59.123456789"));
    columns.put("timestamp", Instant.ofEpochMilli(1357017420123L));
    columns.put("tinyint", Byte.MIN_VALUE);
    columns.put("uuid", UUID.randomUUID());
    columns.put("varint", BigInteger.TEN.pow(40).negate());
    columns.put("list<int>", List.of(3, 1, 2));
    columns.put("set<text>", Set.of("a", "b"));
    columns.put("map<text, int>", Map.of("x", 1, "y", 2));
    columns.put("frozen<address>", address.newValue("High", 7));
    columns.put("vector<float, 3>", CqlVector.newInstance(1f, 2f, 3f));
    StringBuilder table = new StringBuilder("CREATE TABLE every (k int PRIMARY KEY"), names = new StringBuilder("k"), marks = new StringBuilder("?");
    List<Object> bound = new ArrayList<>(List.of(1));
    for (var c : columns.entrySet()) {
      String name = "c" + bound.size();
      table.append(", ").append(name).append(" ").append(c.getKey());
      names.append(", ").append(name);
      marks.append(", ?");
      bound.add(c.getValue());
    }
    s.execute(table + ")");
    PreparedStatement insert = s.prepare("INSERT INTO every (" + names + ") VALUES (" + marks + ")");
    s.execute(insert.bind(bound.toArray()));
    s.execute(insert.bind(2)); // the others are unset
    Row row = s.execute("SELECT " + names + " FROM every WHERE k = 1").one(), empty = s.execute("SELECT " + names + " FROM every WHERE k = 2").one();
    for (int i = 1; i < bound.size(); i++) {
      same("column " + i, row.getObject(i), bound.get(i));
      same("column " + i, empty.isNull(i), true);
    }
  }

  static void pages(CqlSession s) {
    s.execute("CREATE TABLE pages (k int, c int, v text, PRIMARY KEY (k, c))");
    PreparedStatement insert = s.prepare("INSERT INTO pages (k, c, v) VALUES (1, ?, ?)");
    for (int from = 0; from < 12000; from += 500) {
      BatchStatementBuilder b = BatchStatement.builder(DefaultBatchType.UNLOGGED);
      for (int i = from; i < from + 500; i++) b.addStatement(insert.bind(i, "v" + i));
      s.execute(b.build());
    }
    int n = 0;
    for (Row r : s.execute("SELECT c, v FROM pages WHERE k = 1")) { // pages of 5000
      same("row", r.getInt(0) + r.getString(1), n + "v" + n);
      n++;
    }
    same("rows", n, 12000);
  }

  static void statements(CqlSession s) {
    s.execute("CREATE TABLE cas (k int PRIMARY KEY, v int)");
    PreparedStatement insert = s.prepare("INSERT INTO cas (k, v) VALUES (?, ?) IF NOT EXISTS"), all = s.prepare("SELECT * FROM cas WHERE k = ?");
    same("first", s.execute(insert.bind(1, 1)).wasApplied(), true);
    same("second", s.execute(insert.bind(1, 2)).wasApplied(), false);
    same("columns", s.execute(all.bind(1)).one().getColumnDefinitions().size(), 2);
    s.execute("ALTER TABLE cas ADD a text"); // the driver learns of it with the next response
    same("columns", s.execute(all.bind(1)).one().getColumnDefinitions().size(), 3);
    same("query's own keyspace", s.execute(SimpleStatement.newInstance("SELECT count(*) FROM local").setKeyspace("system")).one().getLong(0), 1L);
    int tomorrow = (int) (System.currentTimeMillis() / 1000) + 86400;
    s.execute(SimpleStatement.newInstance("INSERT INTO cas (k, v) VALUES (5, 5) USING TTL 100").setNowInSeconds(tomorrow));
    same("expired then", s.execute(SimpleStatement.newInstance("SELECT k FROM cas WHERE k = 5").setNowInSeconds(tomorrow + 200)).one(), null);
    same("alive then", s.execute(SimpleStatement.newInstance("SELECT ttl(v) FROM cas WHERE k = 5").setNowInSeconds(tomorrow + 50)).one().getInt(0), 50);
    same("trace", s.execute(SimpleStatement.newInstance("SELECT * FROM cas").setTracing(true)).getExecutionInfo().getQueryTrace().getEvents().isEmpty(), false);
    Map<String, Class<?>> errors = Map.of("SELEC", SyntaxError.class, "SELECT * FROM nope", InvalidQueryException.class, "CREATE TABLE cas (k int PRIMARY KEY)", AlreadyExistsException.class);
    errors.forEach((text, want) -> {
      try {
        s.execute(text);
      } catch (RuntimeException e) {
        same(text, e.getClass(), want);
        return;
      }
      throw new AssertionError(text + ": no error");
    });
  }

  // SUITE_RF is set for a cluster of five nodes.
  static final int RF = Integer.parseInt(System.getenv().getOrDefault("SUITE_RF", "1"));

  static void metadata(CqlSession s) {
    TableMetadata t = s.getMetadata().getKeyspace(KEYSPACE).get().getTable("pages").get();
    same("key", t.getPrimaryKey().stream().map(c -> c.getName().asInternal()).toList(), List.of("k", "c"));
    same("replicas", s.getMetadata().getTokenMap().get().getReplicas(KEYSPACE, ByteBuffer.wrap(new byte[] {0, 0, 0, 1})).size(), RF);
    same("protocol", s.getContext().getProtocolVersion().toString(), "V5");
  }

  public static void main(String[] args) throws Exception {
    try (CqlSession first = connect(null)) {
      first.execute("CREATE KEYSPACE " + KEYSPACE + " WITH replication = {'class': 'SimpleStrategy', 'replication_factor': " + RF + "}");
      try (CqlSession s = connect(KEYSPACE)) {
        values(s);
        pages(s);
        statements(s);
        metadata(s);
      }
      first.execute("DROP KEYSPACE " + KEYSPACE);
    }
    System.out.println("ok");
  }
}
