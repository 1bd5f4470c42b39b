package clients

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
)

const (
	toolsPage   = "../../../docs/operations/tools.md"
	orderCount  = 3000
	namedHosts  = "10.0.0.1 db1.example.com db1\n10.0.0.2 db2.example.com db2\n10.0.0.3 db3.example.com db3\n"
	toolsSchema = `CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 2};
CREATE TABLE shop.orders (customer text, item text, number int, PRIMARY KEY (customer, item));
CREATE TABLE shop.totals (item text PRIMARY KEY, number bigint);
CREATE USER orders WITH PASSWORD 'tea for two';
GRANT ALL ON KEYSPACE shop TO orders;`
)

// toolSite is a cluster from the installation guide whose hosts have names, and a workstation that is logged in to it.
type toolSite struct {
	t       *testing.T
	servers []*machine.Machine
	desk    *machine.Machine
	orders  []string // the sorted lines of orders.csv, without the header
}

func newToolSite(t *testing.T) *toolSite {
	s := &toolSite{t: t}
	s.servers, s.desk = machine.New(t, 3)
	shared := t.TempDir()
	for i, m := range append(s.servers, s.desk) {
		m.SetName([]string{"db1", "db2", "db3", "desk"}[i], namedHosts+"10.0.0.4 desk\n")
		m.Bind(shared, "/mnt")
	}
	machine.Install(t, "../../../docs/operations/install.md", s.servers, "")

	s.desk.Write("password", s.servers[0].Password())
	authority := s.servers[0].Run("ctl cert ca")
	for _, m := range append(s.servers, s.desk) {
		m.Write("ca.pem", authority)
	}
	// This checks the host's short name, and the Java tools check its full name.
	s.desk.Run("ctl login shop -h db1 --certfile ca.pem -u cassandra -pwf password")
	s.cql(toolsSchema)

	for i := range orderCount {
		s.orders = append(s.orders, fmt.Sprintf("customer%d,item%d,%d", i/3, i%3, i))
	}
	slices.Sort(s.orders)
	s.desk.Write("orders.csv", "customer,item,number\n"+strings.Join(s.orders, "\n")+"\n")
	return s
}

func (s *toolSite) cql(statements string, want ...string) {
	s.t.Helper()
	s.desk.Write("statements.cql", "CONSISTENCY ALL;\n"+statements)
	s.desk.Run("ctl cql --request-timeout 120 -f statements.cql", want...)
}

// example writes the files of a section of the page to a machine, and returns its script. changes are pairs of a text
// and its replacement.
func (s *toolSite) example(m *machine.Machine, heading string, changes ...string) string {
	files, _ := parseExample(s.t, machine.Section(s.t, toolsPage, heading))
	edit := strings.NewReplacer(changes...)
	for name, text := range files {
		if name != "" {
			m.Write(name, edit.Replace(text))
		}
	}
	return "export PASSWORD='tea for two'\n" + edit.Replace(files[""])
}

// checkOrders compares CSV text, which may have header lines, with s.orders.
func (s *toolSite) checkOrders(csv string) {
	s.t.Helper()
	got := slices.DeleteFunc(strings.Fields(csv), func(line string) bool { return line == "customer,item,number" })
	slices.Sort(got)
	if !slices.Equal(got, s.orders) {
		s.t.Errorf("got %d rows that differ from the %d expected ones", len(got), len(s.orders))
	}
}

// TestToolsDSBulkAndSpark runs the examples of docs/operations/tools.md. It changes only timeouts, and where the
// programs come from.
func TestToolsDSBulkAndSpark(t *testing.T) {
	testenv.Need(t, testenv.Tools)
	java, dsbulk := peer.ToolsJava(t), peer.DSBulk(t)
	spark, connector := peer.Spark(t)
	s := newToolSite(t)
	environment := fmt.Sprintf(`export JAVA_HOME='%[1]s' PATH='%[1]s/bin:%[2]s':$PATH SPARK_LOCAL_DIRS="$HOME"
export JAVA_TOOL_OPTIONS='-XX:TieredStopAtLevel=1 -XX:+UseSerialGC'
dsbulk() { java -jar '%[3]s' "$@"; }
`, java, spark, dsbulk)

	script := s.example(s.desk, "DSBulk", "  basic.contact-points",
		"  advanced.connection { connect-timeout = 2m, init-query-timeout = 2m }\n  basic.contact-points")
	out := s.desk.Run(environment+script, fmt.Sprintf("\n%d\n", orderCount))
	if strings.Contains(out, "SSLHandshakeException") {
		t.Error("DSBulk could not connect to all nodes")
	}
	s.desk.Run("cat unloaded/*.csv > unloaded.csv")
	s.checkOrders(s.desk.Read("unloaded.csv"))

	changes := []string{
		"--packages com.datastax.spark:spark-cassandra-connector-assembly_2.12:" + peer.SparkConnectorVersion,
		"--conf spark.cassandra.connection.timeoutMS=120000 --conf spark.ui.enabled=false --jars " + connector,
	}
	s.desk.Run(environment + s.example(s.desk, "Spark", changes...))
	s.cql("SELECT * FROM shop.totals;", "item0 | 1498500", "item1 | 1499500", "item2 | 1500500")

	// With the connector's own cipher suites, the node's log has the cause and the remedy. The latest updates of Java
	// disable those suites, and would not even begin the handshake.
	const setting = "spark.cassandra.connection.ssl.enabledAlgorithms"
	s.desk.Write("older.security", "jdk.tls.disabledAlgorithms=SSLv3\n")
	environment += `JAVA_TOOL_OPTIONS="$JAVA_TOOL_OPTIONS -Djava.security.properties=older.security"` + "\n"
	s.desk.Fail(environment+s.example(s.desk, "Spark", append(changes, setting, "# "+setting)...), "handshake_failure")
	log := s.servers[0].Log.String()
	for _, want := range []string{"offered TLS_RSA_WITH_AES_128_CBC_SHA, TLS_RSA_WITH_AES_256_CBC_SHA;", setting} {
		if !strings.Contains(log, want) {
			t.Errorf("the node's log lacks %q", want)
		}
	}
}

// TestToolsMedusa backs up a cluster with Medusa, loses the keyspace, and loads the backup as docs/operations/tools.md
// says. The backup has a deletion and a dropped column, and the bucket also has the SSTables of a later backup.
func TestToolsMedusa(t *testing.T) {
	testenv.Need(t, testenv.Tools)
	environment := fmt.Sprintf("export PATH=$PATH:'%s'\n", peer.Medusa(t))
	s := newToolSite(t)
	s.cql(`COPY shop.orders FROM 'orders.csv' WITH HEADER = true;
ALTER TABLE shop.orders ADD note text;
UPDATE shop.orders SET note = 'fragile' WHERE customer = 'customer1' AND item = 'item0';`)
	s.desk.Run("ctl flush --all")
	s.cql("ALTER TABLE shop.orders DROP note; DELETE FROM shop.orders WHERE customer = 'customer0';")
	s.orders = slices.DeleteFunc(s.orders, func(row string) bool { return strings.HasPrefix(row, "customer0,") })

	for _, m := range s.servers {
		if err := os.Symlink("ctl", m.Programs+"/nodetool"); err != nil {
			t.Fatal(err)
		}
		m.Run(environment + s.example(m, "Medusa"))
	}
	s.cql("INSERT INTO shop.orders (customer, item, number) VALUES ('later', 'tea', 1);")
	for _, m := range s.servers {
		m.Run(environment + s.example(m, "Medusa", "weekly", "later"))
	}
	s.cql("DROP KEYSPACE shop;")

	s.example(s.desk, "Medusa")
	steps := machine.Blocks(machine.Section(t, toolsPage, "Load a Medusa backup"))
	if len(steps) != 4 {
		t.Fatalf("the page has %d steps, want 4", len(steps))
	}
	download, create := steps[0], steps[1]
	addDropped, load := steps[2], steps[3]
	s.desk.Run(environment+download, "Completion: OK", "Manifest validated: OK")
	s.desk.Run(create)
	s.desk.Fail(load, "note")
	s.desk.Run(addDropped)
	s.desk.Run(load)

	s.cql("COPY shop.orders TO 'restored.csv';")
	s.checkOrders(s.desk.Read("restored.csv"))
}
