package peer

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"helenus/internal/test/testagent"
)

// The credentials of a node with JMX.Password.
const (
	JMXUser     = "operator"
	JMXPassword = "jmx-secret"
)

// JMX says how a node serves JMX. By default it listens on port 7199 of its own address, so that all nodes of a cluster
// have the same port, as they do on separate hosts.
type JMX struct {
	// Local runs Cassandra's own JMX server on a free port of 127.0.0.1, as in a default installation. Otherwise the
	// node runs the JVM's server, because only that one can listen on a chosen address.
	Local    bool
	Password bool // require JMXUser and JMXPassword
	TLS      bool // with the certificate in JMXCertificate
}

// JMXAddress returns the host and port of the node's JMX server.
func (c *Cassandra) JMXAddress() string {
	return net.JoinHostPort(c.jmxHost(), strconv.Itoa(c.jmxPort))
}

func (c *Cassandra) jmxHost() string {
	if c.jmx.Local {
		return "127.0.0.1"
	}
	return c.address
}

func (c *Cassandra) passwordFile() string { return filepath.Join(c.dir, "jmxremote.password") }
func (c *Cassandra) accessFile() string   { return filepath.Join(c.dir, "jmxremote.access") }

func (c *Cassandra) configureJMX(t testing.TB) {
	t.Helper()
	c.jmxPort = 7199
	if c.jmx.Local {
		testagent.Ports(t, &c.jmxPort)
	}
	for name, value := range map[string]string{c.passwordFile(): JMXPassword, c.accessFile(): "readwrite"} {
		if err := os.WriteFile(name, []byte(JMXUser+" "+value+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func (c *Cassandra) jmxOptions(t testing.TB) []string {
	t.Helper()
	const prefix = "-Dcom.sun.management.jmxremote."
	port, secure := strconv.Itoa(c.jmxPort), strconv.FormatBool(c.jmx.TLS)
	options := []string{prefix + "authenticate=" + strconv.FormatBool(c.jmx.Password), prefix + "ssl=" + secure,
		prefix + "registry.ssl=" + secure}
	if c.jmx.Local {
		options = append(options, "-Dcassandra.jmx.local.port="+port)
	} else {
		options = append(options, prefix+"host="+c.address, prefix+"port="+port, prefix+"rmi.port="+port,
			"-Djava.rmi.server.hostname="+c.address)
	}
	if c.jmx.Password {
		options = append(options, prefix+"password.file="+c.passwordFile(), prefix+"access.file="+c.accessFile())
	}
	if c.jmx.TLS {
		store := filepath.Join(filepath.Dir(JMXCertificate(t)), "keystore.jks")
		options = append(options, "-Djavax.net.ssl.keyStore="+store, "-Djavax.net.ssl.keyStorePassword="+JMXPassword,
			"-Djavax.net.ssl.trustStore="+store)
	}
	return options
}

// JMXCertificate returns a PEM file with the self-signed certificate of all nodes with JMX.TLS. It names every address
// that a node can have.
func JMXCertificate(t testing.TB) string {
	t.Helper()
	dir := cacheDir(t, "jmx-keys")
	file := filepath.Join(dir, "certificate.pem")
	once(t, dir, func() {
		names := "san=ip:127.0.0.1"
		for n := 1; n <= 250; n++ {
			names += fmt.Sprintf(",ip:127.0.8.%d", n)
		}
		store := filepath.Join(dir, "keystore.jks")
		_ = os.Remove(store) // an interrupted run may have left it
		for _, args := range [][]string{
			{"-genkeypair", "-keyalg", "EC", "-keypass", JMXPassword, "-dname", "CN=peer", "-validity", "36500",
				"-ext", names},
			{"-exportcert", "-rfc", "-file", file},
		} {
			output(t, exec.Command("keytool",
				append(args, "-keystore", store, "-storetype", "JKS", "-storepass", JMXPassword)...))
		}
	})
	return file
}
