import com.netflix.astyanax.*;
import com.netflix.astyanax.connectionpool.NodeDiscoveryType;
import com.netflix.astyanax.connectionpool.impl.*;
import com.netflix.astyanax.impl.AstyanaxConfigurationImpl;
import com.netflix.astyanax.model.*;
import com.netflix.astyanax.serializers.*;
import com.netflix.astyanax.thrift.ThriftFamilyFactory;
import com.netflix.astyanax.util.RangeBuilder;
import java.util.*;

/** Uses Astyanax with token-aware routing on the five nodes of which args[0] is one. */
public class Suite {
    static final StringSerializer S = StringSerializer.get();

    static void check(String what, Object got, Object want) {
        if (!want.equals(got)) throw new AssertionError(what + ": got " + got + ", want " + want);
    }

    static AstyanaxContext<Keyspace> connect(String seed, NodeDiscoveryType discovery, ConnectionPoolType pool) {
        var context = new AstyanaxContext.Builder().forCluster("clients").forKeyspace("astyanax")
                .withAstyanaxConfiguration(new AstyanaxConfigurationImpl().setDiscoveryType(discovery)
                        .setConnectionPoolType(pool).setCqlVersion("3.0.0").setTargetCassandraVersion("1.2")
                        .setDefaultReadConsistencyLevel(ConsistencyLevel.CL_QUORUM)
                        .setDefaultWriteConsistencyLevel(ConsistencyLevel.CL_QUORUM))
                .withConnectionPoolConfiguration(new ConnectionPoolConfigurationImpl(pool.name()).setSeeds(seed)
                        .setPort(Integer.parseInt(seed.split(":")[1])).setSocketTimeout(60000).setConnectTimeout(60000))
                .buildKeyspace(ThriftFamilyFactory.getInstance());
        context.start();
        return context;
    }

    static void awaitSchema(Keyspace ks) throws Exception {
        while (ks.describeSchemaVersions().size() > 1) Thread.sleep(100);
    }

    public static void main(String[] args) throws Exception {
        var events = ColumnFamily.newColumnFamily("events", S, LongSerializer.get());
        var hits = ColumnFamily.newColumnFamily("hits", S, S);
        var ks = connect(args[0], NodeDiscoveryType.NONE, ConnectionPoolType.ROUND_ROBIN).getClient();
        ks.createKeyspace(Map.<String, Object>of("strategy_class", "SimpleStrategy",
                "strategy_options", Map.of("replication_factor", "3")));
        awaitSchema(ks);
        ks.createColumnFamily(events, Map.of("default_validation_class", "UTF8Type"));
        awaitSchema(ks);
        ks.createColumnFamily(hits, Map.of("default_validation_class", "CounterColumnType"));
        awaitSchema(ks);
        check("families", ks.describeKeyspace().getColumnFamilyList().size(), 2);

        var context = connect(args[0], NodeDiscoveryType.RING_DESCRIBE, ConnectionPoolType.TOKEN_AWARE);
        ks = context.getClient();
        check("nodes", context.getConnectionPool().getActivePools().size(), 5);
        for (long i = 0; i < 200; i++) {
            var batch = ks.prepareMutationBatch().withAtomicBatch(i % 2 == 0);
            batch.withRow(events, "k" + i).putColumn(i, "v" + i, 5000);
            batch.withRow(events, "wide").putColumn(i, "v" + i);
            batch.execute();
            ks.prepareColumnMutation(hits, "page", "views").incrementCounterColumn(2).execute();
        }
        check("counter", ks.prepareQuery(hits).getKey("page").getColumn("views").execute().getResult().getLongValue(),
                400L);
        check("TTL", ks.prepareQuery(events).getKey("k7").getColumn(7L).execute().getResult().getTtl(), 5000);
        ks.prepareColumnMutation(events, "wide", 199L).deleteColumn().execute();
        var pages = ks.prepareQuery(events).getKey("wide").autoPaginate(true)
                .withColumnRange(new RangeBuilder().setLimit(17).setReversed(true).build());
        long next = 198;
        for (ColumnList<Long> page; !(page = pages.execute().getResult()).isEmpty(); ) {
            for (var column : page) check("name", column.getName(), next--);
        }
        check("last name", next, -1L);
        var keys = new HashSet<String>();
        for (var row : ks.prepareQuery(events).getAllRows().setRowLimit(13).execute().getResult()) keys.add(row.getKey());
        check("rows", keys.size(), 201);
        check("CQL", ks.prepareQuery(hits).withCql("SELECT value FROM events WHERE key = ?").asPreparedStatement()
                .withStringValue("k7").execute().getResult().getRows().getRowByIndex(0).getColumns()
                .getStringValue("value", null), "v7");
        ks.dropKeyspace();
        System.exit(0);
    }
}
