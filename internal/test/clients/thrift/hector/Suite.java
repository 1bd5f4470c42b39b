import static me.prettyprint.hector.api.factory.HFactory.*;

import java.util.*;
import me.prettyprint.cassandra.model.BasicColumnDefinition;
import me.prettyprint.cassandra.serializers.StringSerializer;
import me.prettyprint.cassandra.service.*;
import me.prettyprint.hector.api.ddl.*;

/** Uses Hector, at its default level QUORUM, on the five nodes of which args[0] is one. */
public class Suite {
    static final StringSerializer S = StringSerializer.get();

    static void check(String what, Object got, Object want) {
        if (!want.equals(got)) throw new AssertionError(what + ": got " + got + ", want " + want);
    }

    static ColumnFamilyDefinition family(String name) {
        return createColumnFamilyDefinition("hector", name, ComparatorType.UTF8TYPE);
    }

    public static void main(String[] args) {
        var hosts = new CassandraHostConfigurator(args[0]);
        hosts.setPort(Integer.parseInt(args[0].split(":")[1]));
        hosts.setMaxActive(3);
        var cluster = getOrCreateCluster("clients", hosts);
        var city = new BasicColumnDefinition();
        city.setName(S.toByteBuffer("city"));
        city.setValidationClass("UTF8Type");
        city.setIndexType(ColumnIndexType.KEYS);
        city.setIndexName("by_city");
        ColumnFamilyDefinition users = family("Users"), nested = family("Nested"), hits = family("Hits");
        users.addColumnDefinition(city);
        nested.setColumnType(ColumnType.SUPER);
        hits.setDefaultValidationClass("CounterColumnType");
        cluster.addKeyspace(createKeyspaceDefinition("hector", ThriftKsDef.DEF_STRATEGY_CLASS, 3,
                List.of(users, nested, hits)), true);
        for (var described : cluster.describeKeyspace("hector").getCfDefs()) {
            described.setComment("changed");
            cluster.updateColumnFamily(described, true);
        }
        for (var range : cluster.describeRing("hector")) {
            check("replicas", range.getRpc_endpoints().size(), 3);
            for (var host : range.getRpc_endpoints()) cluster.addHost(new CassandraHost(host, hosts.getPort()), false);
        }
        check("nodes", cluster.getConnectionManager().getHosts().size(), 5);

        var ks = createKeyspace("hector", cluster);
        var m = createMutator(ks, S);
        for (int i = 0; i < 200; i++) {
            m.addInsertion("u" + i, "Users", createStringColumn("city", "c" + i % 10));
            m.addInsertion("u0", "Users", createStringColumn("friend" + i, ""));
            m.addCounter("page", "Hits", createCounterColumn("views", 2)).execute();
        }
        check("counter", createCounterColumnQuery(ks, S, S).setColumnFamily("Hits").setKey("page").setName("views")
                .execute().get().getValue(), 400L);
        int n = 0;
        var slice = createSliceQuery(ks, S, S, S).setColumnFamily("Users").setKey("u0");
        for (var it = new ColumnSliceIterator<>(slice, "", "z", false, 17); it.hasNext(); it.next()) n++;
        check("columns", n, 201);
        check("keys", createRangeSlicesQuery(ks, S, S, S).setColumnFamily("Users").setKeys("", "").setReturnKeysOnly()
                .setRowCount(1000).execute().get().getCount(), 200);
        m.delete("u3", "Users", null, S);
        check("index", createIndexedSlicesQuery(ks, S, S, S).setColumnFamily("Users").addEqualsExpression("city", "c3")
                .setStartKey("").setRange("", "", false, 5).execute().get().getCount(), 19);
        m.insert("k", "Nested", createSuperColumn("s",
                List.of(createStringColumn("a", "1"), createStringColumn("b", "2")), S, S, S));
        m.subDelete("k", "Nested", "s", "a", S, S);
        check("subcolumn", createSuperColumnQuery(ks, S, S, S, S).setColumnFamily("Nested").setKey("k")
                .setSuperName("s").execute().get().getColumns().get(0).getValue(), "2");
        cluster.truncate("hector", "Users");
        cluster.dropKeyspace("hector", true);
        System.exit(0);
    }
}
