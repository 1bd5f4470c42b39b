package stress

import (
	"net"
	"testing"

	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
)

func newCassandraShop(t *testing.T) (*shop, *peer.Cassandra) {
	// Cassandra's full query log needs these on Java 17.
	t.Setenv("JDK_JAVA_OPTIONS", "--add-exports java.base/sun.nio.ch=ALL-UNNAMED "+
		"--add-exports java.base/jdk.internal.ref=ALL-UNNAMED "+
		"--add-exports jdk.compiler/com.sun.tools.javac.file=ALL-UNNAMED "+
		"--add-opens jdk.compiler/com.sun.tools.javac=ALL-UNNAMED --add-opens java.base/java.lang.reflect=ALL-UNNAMED")
	cassandra := peer.Start(t, peer.Options{YAML: testagent.LongTimeouts})
	production := &shop{t: t, address: net.JoinHostPort(cassandra.Address(), "9042")}
	production.createTables()
	return production, cassandra
}

// TestReplayOfCassandraLog records the application on a real Cassandra. A replay of its writes makes the copy.
func TestReplayOfCassandraLog(t *testing.T) {
	production, cassandra := newCassandraShop(t)
	log := t.TempDir()
	cassandra.Nodetool(t, "enablefullquerylog", "--path", log)
	production.application()
	cassandra.Nodetool(t, "disablefullquerylog")

	target := newShop(t, testagent.Build(t))
	target.replay(0, log+" --write copy", "19 requests to send", "Sent 8 empty values as unset")
	renewTTL(production, target)
	compare := log + " --compare " + production.address
	target.replay(0, compare, "total 6 0 0 0 13", "Verdict: EQUAL")
	production.replay(0, log+" --speed max", "select shop.orders 1 0")

	target.cql("UPDATE orders SET item = 'private coffee' WHERE id = 1 AND line = 7")
	target.replay(2, compare, "total 5 1 0 0 13", "column 2 of row 8 differs", ".cq4 at offset")
}
