package peer

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

const (
	kafkaVersion    = "4.1.2"
	debeziumVersion = "3.3.1.Final"
	postgresVersion = "15"
)

// Kafka is a cluster of one broker.
type Kafka struct {
	Address string
	// Plugins is a plugin.path with Debezium's JDBC sink.
	Plugins string

	t        testing.TB
	lib, dir string
	broker   *exec.Cmd
}

// StartKafka runs Kafka until the test ends. It installs it from Maven Central on first use.
func StartKafka(t testing.TB) *Kafka {
	t.Helper()
	testenv.Need(t, testenv.Kafka, "java", "mvn", "tar")
	home := installKafka(t)
	var port, controller int
	testagent.Ports(t, &port, &controller)
	k := &Kafka{
		Address: fmt.Sprint("127.0.0.1:", port),
		Plugins: home + "/plugins",
		t:       t,
		lib:     home + "/lib/*",
		dir:     t.TempDir(),
	}
	writeText(t, k.dir+"/server.properties", fmt.Sprintf(`node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://%s,CONTROLLER://127.0.0.1:%d
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:%[2]d
log.dirs=data
log.cleaner.dedupe.buffer.size=4000000
num.partitions=3
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
`, k.Address, controller))
	output(t, k.java("kafka.tools.StorageTool", "format", "-t", "aGVsZW51cy1mZWVkLXRlcw", "-c", "server.properties"))
	k.Restart()
	return k
}

func installKafka(t testing.TB) string {
	dir := cacheDir(t, "kafka-"+kafkaVersion+"-debezium-"+debeziumVersion)
	once(t, dir, func() {
		const dependency = "<dependency><groupId>%s</groupId><artifactId>%s</artifactId><version>%s</version></dependency>"
		list := fmt.Sprintf(dependency, "org.slf4j", "slf4j-simple", "1.7.36")
		for _, name := range []string{"kafka_2.13", "connect-runtime", "connect-json"} {
			list += fmt.Sprintf(dependency, "org.apache.kafka", name, kafkaVersion)
		}
		writeText(t, dir+"/pom.xml", "<project><modelVersion>4.0.0</modelVersion><groupId>helenus</groupId>"+
			"<artifactId>kafka</artifactId><version>1</version><dependencies>"+list+"</dependencies></project>")
		install := exec.Command(
			"sh",
			"-ec",
			"mvn -q -B dependency:copy-dependencies dependency:copy -DoutputDirectory=lib "+
				"-Dartifact=io.debezium:debezium-connector-jdbc:"+debeziumVersion+":tar.gz:plugin; "+
				"mkdir -p plugins; tar -xzf lib/*.tar.gz -C plugins",
		)
		install.Dir = dir
		output(t, install)
	})
	return dir
}

func (k *Kafka) java(args ...string) *exec.Cmd {
	options := []string{
		"-Xmx400m",
		"-XX:+UseSerialGC",
		"-XX:TieredStopAtLevel=1",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp",
		k.lib,
	}
	cmd := exec.Command("java", append(options, args...)...)
	cmd.Dir = k.dir
	return cmd
}

// Restart kills the broker and starts it again. It does not wait until the broker is ready.
func (k *Kafka) Restart() {
	if k.broker != nil {
		stopWith(k.broker, syscall.SIGKILL)
	}
	k.broker = k.java("kafka.Kafka", "server.properties")
	runUntilEnd(k.t, k.broker, syscall.SIGKILL)
}

// Connect runs Kafka Connect in standalone mode, with the given contents of its two files.
func (k *Kafka) Connect(worker, connector string) {
	writeText(k.t, k.dir+"/worker.properties", worker)
	writeText(k.t, k.dir+"/sink.properties", connector)
	runUntilEnd(
		k.t,
		k.java("org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties", "sink.properties"),
		syscall.SIGKILL,
	)
}

// Postgres is a PostgreSQL server, which accepts any password for the user postgres.
type Postgres struct {
	Address string
	bin     string
}

// StartPostgres runs PostgreSQL until the test ends. Unless Debian's package is installed, it installs that of
// conda-forge on first use.
func StartPostgres(t testing.TB) Postgres {
	t.Helper()
	var port int
	testagent.Ports(t, &port)
	p, dir := Postgres{fmt.Sprint("127.0.0.1:", port), "/usr/lib/postgresql/" + postgresVersion + "/bin/"}, t.TempDir()
	if _, err := os.Stat(p.bin + "initdb"); err != nil {
		testenv.Need(t, testenv.Kafka, "micromamba")
		p.bin = conda(t, "postgresql-"+postgresVersion, "postgresql="+postgresVersion) + "/bin/"
	}
	command := func(program string, args ...string) *exec.Cmd {
		if os.Getuid() != 0 {
			return exec.Command(p.bin+program, args...)
		}
		// PostgreSQL does not run as root, so it gets another user ID in a namespace of its own.
		return exec.Command(
			"unshare",
			append([]string{"--map-user=65534", "--map-group=65534", p.bin + program}, args...)...)
	}
	output(t, command("initdb", "-A", "trust", "-U", "postgres", "--no-sync", dir))
	runUntilEnd(
		t,
		command("postgres", "-D", dir, "-h", "127.0.0.1", "-p", fmt.Sprint(port), "-k", "", "-F"),
		syscall.SIGQUIT,
	)
	return p
}

// Query returns a line for each row, with | between the values, or the text of an error.
func (p Postgres) Query(text string) string {
	out, _ := exec.Command(p.bin+"psql", "-XAt", "-c", text, "postgresql://postgres@"+p.Address).CombinedOutput()
	return string(out)
}

// runUntilEnd starts a server, which a signal stops at the end of the test.
func runUntilEnd(t testing.TB, cmd *exec.Cmd, stop os.Signal) {
	t.Helper()
	var log bytes.Buffer
	cmd.Stdout, cmd.Stderr = &log, &log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		stopWith(cmd, stop)
		if t.Failed() {
			t.Logf("log of %s:\n%s", cmd, tail(log.Bytes()))
		}
	})
}

func stopWith(cmd *exec.Cmd, stop os.Signal) {
	_ = cmd.Process.Signal(stop) // it may have exited already
	_ = cmd.Wait()
}

func writeText(t testing.TB, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}
