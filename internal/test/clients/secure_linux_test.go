package clients

import (
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"helenus/internal/test/machine"
	"helenus/internal/test/testenv"
)

// example is a program in docs/applications/drivers.md: its files by name, and the script that runs it, under "".
type example map[string]string

// parseExample returns the example in a section, and the same with the section's diffs applied.
func parseExample(t *testing.T, section string) (password, certificate example) {
	password, certificate = example{}, example{}
	for _, block := range fenced.FindAllStringSubmatch(section, -1) {
		if block[2] != "diff" {
			password[block[1]], certificate[block[1]] = block[3], block[3]
			continue
		}
		var before, after string
		for line := range strings.Lines(block[3]) {
			if line[0] != '+' {
				before += line[1:]
			}
			if line[0] != '-' {
				after += line[1:]
			}
		}
		applied := 0
		for name, text := range certificate {
			applied += strings.Count(text, before)
			certificate[name] = strings.Replace(text, before, after, 1)
		}
		if applied != 1 {
			t.Fatalf("this diff applies in %d places:\n%s", applied, block[3])
		}
	}
	return password, certificate
}

// TestSecuredCluster runs the examples of docs/applications/drivers.md against a cluster that is installed as the
// guide says, before and during a rotation of its CA. It changes only the drivers' timeouts, and makes every Python
// as strict about certificates as version 3.13 is.
func TestSecuredCluster(t *testing.T) {
	testenv.Need(t, testenv.Clients)
	python := pythonOf(t)
	servers, desk := machine.New(t, 3)
	machine.Install(t, "../../../docs/operations/install.md", servers, "")
	first := servers[0]
	first.Password()
	first.Run("ctl cert ca > ca.pem; ctl cql --certfile ca.pem -u cassandra " +
		`-pwf /var/lib/helenus/data/first-superuser-password -e "CREATE USER orders WITH PASSWORD 'tea for two'"`)
	section := machine.Section(t, "../../../docs/applications/drivers.md", "Connect to a secured cluster")
	for line := range strings.Lines(machine.Blocks(section)[0]) {
		first.Run(line)
	}
	desk.Write("orders.pem", first.Read("orders.pem"))
	// On most networks, addresses have names that the nodes' certificates do not contain.
	desk.Write("hosts", "127.0.0.1 localhost\n10.0.0.1 db1\n10.0.0.2 db2\n10.0.0.3 db3\n")
	desk.Bind(desk.Path("hosts"), "/etc/hosts")
	forward(t, desk, "10.0.0.4:9042", "10.0.0.1:9042")

	goEnv, err := exec.Command("go", "env", "GOCACHE", "GOMODCACHE", "GOFLAGS", "CGO_ENABLED").Output()
	if err != nil {
		t.Fatal(err)
	}
	v := strings.Split(string(goEnv), "\n")
	environment := fmt.Sprintf("export PASSWORD='tea for two' PATH='%s':$PATH GOCACHE='%s' GOMODCACHE='%s' "+
		"GOFLAGS='%s' CGO_ENABLED=%s JAVA_TOOL_OPTIONS='-XX:TieredStopAtLevel=1 "+
		"-Ddatastax-java-driver.basic.request.timeout=60s "+
		"-Ddatastax-java-driver.advanced.connection.init-query-timeout=60s'\n", filepath.Dir(python), v[0], v[1], v[2],
		v[3])
	changes := []string{
		`cafile="ca.pem")`, `cafile="ca.pem"); tls.verify_flags |= ssl.VERIFY_X509_STRICT`,
		"[connection]", "[connection]\ntimeout = 60\nrequest_timeout = 60",
		"ssl_context=tls", "ssl_context=tls, connect_timeout=60, control_connection_timeout=60",
		"contactPoints:", "socketOptions: { connectTimeout: 60000, readTimeout: 60000 }, contactPoints:",
	}
	run := func(e example, ca, address string) (string, error) {
		edit := strings.NewReplacer(append(changes, "10.0.0.1", address)...)
		desk.Write("ca.pem", ca)
		for name, text := range e {
			if name != "" {
				desk.Write(name, edit.Replace(text))
			}
		}
		return desk.Try(environment + edit.Replace(e[""]))
	}

	// The desk cannot reach the internet, so the drivers are downloaded beforehand.
	downloads := map[string]string{
		"Go":   `cd gocql && go mod download && cp go.mod go.sum "$0"`,
		"Java": `cd java && mvn -q -B dependency:copy-dependencies -DoutputDirectory="$0/lib"`,
		"Node": `cp node/package.json "$0" && npm install --prefix "$0" --no-audit --no-fund --silent`,
	}
	type driver struct {
		name                  string
		password, certificate example
	}
	var drivers []driver
	sections := strings.Split(section, "\n### ")[1:]
	if len(sections) != 5 {
		t.Errorf("docs/applications/drivers.md has %d examples", len(sections))
	}
	for _, text := range sections {
		name, _, _ := strings.Cut(text, "\n")
		t.Run("install "+name, func(t *testing.T) {
			needs(t, strings.ToLower(name))
			if out, err := exec.Command("sh", "-c", downloads[name], desk.Home).CombinedOutput(); err != nil {
				t.Fatalf("installing the %s driver: %v\n%s", name, err, out)
			}
			password, certificate := parseExample(t, text)
			drivers = append(drivers, driver{name, password, certificate})
		})
	}
	connects := func(name string, e example, ca string) {
		t.Run(name, func(t *testing.T) {
			if out, err := run(e, ca, "10.0.0.1"); err != nil || !strings.Contains(out, "shop\n") {
				t.Errorf("driver example = %v, want success and \"shop\" in the output:\n%s", err, out)
			}
		})
	}

	old := first.Read("ca.pem")
	for _, d := range drivers {
		connects(d.name+" with a password", d.password, old)
		if d.name == "cqlsh" {
			continue
		}
		// The node's certificate does not name the address of the forwarder.
		if out, err := run(d.password, old, "10.0.0.4"); err == nil || !wrongAddress.MatchString(out) {
			t.Errorf("%s does not check the address in the certificate: %v\n%s", d.name, err, out)
		}
	}
	first.Run("ctl cert rotate-ca; ctl cert ca > ca.pem")
	current := first.Read("ca.pem")
	if strings.Contains(current, old) {
		t.Fatalf("ca.pem still has the old CA:\n%s", current)
	}
	for _, d := range drivers {
		connects(d.name+" with a certificate and the old CA", d.certificate, old)
		connects(d.name+" with a certificate and the new CA", d.certificate, current)
	}
}

// wrongAddress matches how Python, Go, Java and Node report a certificate for another address.
var wrongAddress = regexp.MustCompile(
	`IP address mismatch|not 10\.0\.0\.4|No subject alternative names matching|does not match certificate's altnames`)

// forward passes the connections to one address of a machine on to another address, until the test ends.
func forward(t *testing.T, m *machine.Machine, from, to string) {
	ln, err := m.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	pipe := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src) // ends when either side hangs up
		dst.Close()
	}
	go func() {
		for in, err := ln.Accept(); err == nil; in, err = ln.Accept() {
			if out, err := m.Dial(t.Context(), "tcp", to); err == nil {
				go pipe(in, out)
				go pipe(out, in)
			} else {
				in.Close()
			}
		}
	}()
}
