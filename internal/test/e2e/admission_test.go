//go:build linux

package e2e

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"helenus/internal/pki"
	"helenus/internal/test/machine"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// secretKind says which secret a node has.
type secretKind int

const (
	noSecret secretKind = iota
	wrongSecret
	rightSecret
)

var secretTexts = map[secretKind]string{wrongSecret: "the secret of another cluster", rightSecret: "the right secret"}

const withPasswords = "authenticator: PasswordAuthenticator\nauthorizer: CassandraAuthorizer\n"

// writeConfig writes a file that the service's user can read.
func writeConfig(m *machine.Machine, name, text string) {
	m.Write("new", text)
	m.Run("install -D -m 644 new " + name)
}

// A way is a documented way to configure a node whose seed is the first server. settings has further lines of YAML.
type way func(s *site, m *machine.Machine, secret secretKind, settings string)

func byCassandraFile(_ *site, m *machine.Machine, secret secretKind, settings string) {
	if secret != noSecret {
		writeConfig(m, "/etc/helenus/secret", secretTexts[secret]+"\n")
		settings += "cluster_secret_file: secret\n"
	}
	writeConfig(m, configFile, fmt.Sprintf("listen_address: %[1]s\nrpc_address: %[1]s\n"+
		"seed_provider: [{class_name: SimpleSeedProvider, parameters: [{seeds: 10.0.0.1}]}]\n%s", m.Address, settings))
}

func byKeystores(s *site, m *machine.Machine, secret secretKind, settings string) {
	if secret != noSecret {
		authority, err := pki.Derive(secretTexts[secret])
		right, rightErr := pki.Derive(secretTexts[rightSecret])
		if err != nil || rightErr != nil {
			s.t.Fatal(err, rightErr)
		}
		keystore, _ := authority.Issue("node", m.Address.String()) // the agent reports an empty one
		writeConfig(m, "/etc/helenus/node.pem", string(keystore))
		writeConfig(m, "/etc/helenus/trusted.pem", string(right.Trusted())) // so only the other side can refuse
		settings += "server_encryption_options: {internode_encryption: all, keystore: node.pem, " +
			"truststore: trusted.pem}\n"
	}
	byCassandraFile(s, m, noSecret, settings)
}

func byImageVariables(_ *site, m *machine.Machine, secret secretKind, settings string) {
	writeConfig(m, "/etc/cassandra/cassandra.yaml", "cluster_name: Test Cluster\n")
	m.Run("install -d -o helenus /var/lib/cassandra")
	m.Env = []string{"HELENUS_IMAGE=1", "CASSANDRA_SEEDS=10.0.0.1", "HELENUS_CLUSTER_SECRET=" + secretTexts[secret],
		"CASSANDRA_PASSWORD=" + ordersPassword}
	for line := range strings.Lines(settings) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		m.Env = append(m.Env, "HELENUS_"+strings.ToUpper(name)+"="+value)
	}
}

func setFlags(settings string) string {
	return regexp.MustCompile(`(?m)^(\w+): (.*)\n`).ReplaceAllString(settings, " --set '$1=$2'")
}

func byInsecureInit(_ *site, m *machine.Machine, secret secretKind, settings string) {
	if secret != noSecret {
		settings += "cluster_secret: " + secretTexts[secret] + "\n"
	}
	m.Run("helenus-agent init --insecure --seeds 10.0.0.1 --address " + m.Address.String() + setFlags(settings))
}

func byInitAndJoin(s *site, m *machine.Machine, secret secretKind, settings string) {
	if settings == "" {
		settings = "authenticator: AllowAllAuthenticator\nauthorizer: AllowAllAuthorizer\nadmin_address: 127.0.0.1\n"
	}
	first := s.servers[0]
	switch {
	case m == first:
		m.Run("helenus-agent init --address 10.0.0.1" + setFlags(settings))
	case secret == rightSecret:
		m.Run("helenus-agent join 10.0.0.1 " + strings.TrimSpace(first.Run("ctl join-token create --quiet")) +
			setFlags(settings))
	case secret == wrongSecret:
		token := strings.Split(strings.TrimSpace(first.Run("ctl join-token create --quiet")), "-")
		m.Fail("helenus-agent join 10.0.0.1 helenus1-"+strings.Repeat("0", 32)+"-"+token[2], "token is unknown")
		fallthrough
	default:
		byInsecureInit(s, m, secret, "")
	}
}

// TestAttackerStartsSecondAgent starts a node with a row in each documented way, and then three agents without an
// authenticator, which have no secret, a wrong one and the right one. It checks which of them serve the row. ctl up
// uses keystores, and ccm cluster_secret_file.
func TestAttackerStartsSecondAgent(t *testing.T) {
	for _, tt := range []struct {
		name      string
		configure way
		first     secretKind
	}{
		{"init", byInitAndJoin, rightSecret},
		{"init --insecure", byInsecureInit, noSecret},
		{"cassandra.yaml", byCassandraFile, noSecret},
		{"cassandra.yaml with a secret", byCassandraFile, rightSecret},
		{"cassandra.yaml with keystores", byKeystores, rightSecret},
		{"image", byImageVariables, noSecret},
		{"image with a secret", byImageVariables, rightSecret},
	} {
		for name, settings := range map[string]string{"passwords": withPasswords, "no passwords": ""} {
			t.Run(tt.name+", "+name, func(t *testing.T) {
				s := newSite(t, 4)
				first := s.servers[0]
				tt.configure(s, first, tt.first, settings)
				first.StartAgent()
				first.Run(`ctl cql -e "` + registersSchema("'datacenter1': 1") +
					`INSERT INTO k.registers (key, row, value) VALUES (1, 1, 4711)"`)
				isOpen := tt.first == noSecret && settings == ""
				if status := first.Run("ctl status"); strings.Contains(status, "not secured") != isOpen {
					t.Errorf("the port is open: %t, but:\n%s", isOpen, status)
				}

				members := 1
				for secret, m := range s.servers[1:] {
					tt.configure(s, m, secretKind(secret), "")
					m.Launch()
					getsRows := secretKind(secret) == tt.first && (isOpen || tt.first == rightSecret)
					s.checkSecondAgent(m, getsRows)
					if getsRows {
						members++
					}
				}
				s.await(first, "ctl status | grep -c '^[UD?][NLJM] '", fmt.Sprintf("^%d\n$", members))
				if tt.first == noSecret && !isOpen && !strings.Contains(s.servers[1].Log.String(), "cluster_secret") {
					t.Error("the refusal does not say how to add a node")
				}
			})
		}
	}
}

// checkSecondAgent waits until an agent serves the row, or has been refused.
func (s *site) checkSecondAgent(m *machine.Machine, getsRows bool) {
	const read = `ctl cql -e "SELECT value FROM k.registers"`
	if getsRows {
		s.await(m, read, "4711")
		return
	}
	testagent.Eventually(s.t, m.Address.String()+" to be refused", func() string {
		if log := m.Log.String(); !regexp.MustCompile(`waiting to join.*\(refused: `).MatchString(log) {
			return log
		}
		return ""
	})
	m.Fail(read)
}

// Two new nodes with passwords and without a secret form no cluster, and say why.
func TestNodesWithPasswordsNeedSecret(t *testing.T) {
	s := newSite(t, 1)
	byImageVariables(s, s.servers[0], noSecret, withPasswords+"seed_provider: 10.0.0.1,10.0.0.2\n")
	s.servers[0].Launch()
	awaitLog(t, s.servers[0], "(?s)HELENUS_CLUSTER_SECRET.*exit status 6", 1)
}

// awaitLog waits until a pattern matches a server's log a number of times.
func awaitLog(t *testing.T, m *machine.Machine, pattern string, count int) {
	t.Helper()
	testagent.Eventually(t, pattern, func() string {
		if log := m.Log.String(); len(regexp.MustCompile(pattern).FindAllString(log, -1)) < count {
			return log
		}
		return ""
	})
}

// TestWipedSeedAcknowledgesNoWrite wipes the only seed of three containers, while an application keeps creating its
// schema there and writing. The seed starts again at once, and again after the members have long given up on it.
func TestWipedSeedAcknowledgesNoWrite(t *testing.T) {
	for name, tt := range map[string]struct {
		secret   secretKind
		settings string
	}{"passwords": {rightSecret, withPasswords}, "no passwords": {}} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, 3)
			for _, m := range s.servers {
				byImageVariables(s, m, tt.secret, tt.settings)
				m.StartAgent()
			}
			s.awaitRing(s.servers...)
			seed := s.servers[0]
			connections, writes := s.startApplication(seed)
			testagent.Eventually(t, "a write", func() string {
				if writes.Load() == 0 {
					return "there is none"
				}
				return ""
			})

			seed.Kill()
			for i, down := range []time.Duration{0, 25 * time.Second} {
				seed.Run("rm -rf /var/lib/cassandra/*")
				wait(down)
				before := connections.Load()
				seed.Launch()
				awaitLog(t, seed, "second cluster.*\n.*exit status 6", i+1)
				if count := connections.Load() - before; count > 0 {
					t.Fatalf("after %s, the wiped seed has served %d connections", down, count)
				}
			}
		})
	}
}

// startApplication keeps connecting to a server, creating a schema and writing a row, until the test ends. It counts the
// connections, and the writes that were acknowledged on them.
func (s *site) startApplication(m *machine.Machine) (connections, writes *atomic.Int64) {
	connections, writes = new(atomic.Int64), new(atomic.Int64)
	node := &process{t: s.t, host: m.Address.String(), cql: cqlPort, dial: s.dial, username: "cassandra",
		password: ordersPassword}
	schema := regexp.MustCompile(`CREATE \w+`).ReplaceAllString(registersSchema("'datacenter1': 1"), "$0 IF NOT EXISTS")
	script := schema + "INSERT INTO k.registers (key, row) VALUES (1, 1)"
	run := func(ctx context.Context) {
		c, err := node.connect(ctx)
		if err != nil {
			return
		}
		defer c.Close()
		connections.Add(1)
		for statement := range strings.SplitSeq(script, ";") {
			if _, err := c.Query(ctx, statement); err != nil {
				return
			}
		}
		writes.Add(1)
	}

	ended := make(chan struct{})
	s.t.Cleanup(func() { <-ended })
	go func() {
		defer close(ended)
		for s.t.Context().Err() == nil {
			run(s.t.Context())
			wait(20 * time.Millisecond)
		}
	}()
	return connections, writes
}

// TestOpenPortOfPreviousReleaseIsClosed upgrades a cluster of the previous release that has passwords and an open
// storage port, and follows the upgrade step in docs/operations/security.md. Its clients never use TLS.
func TestOpenPortOfPreviousReleaseIsClosed(t *testing.T) {
	testenv.NeedLong(t)
	previous := peer.PreviousRelease.Programs(t)
	s := newSite(t, 4)
	nodes := s.servers[:3]
	first := s.servers[0]
	late := s.servers[3]
	steps := machine.Blocks(machine.Section(t, "../../../docs/operations/security.md", "Close the storage port"))
	if len(steps) != 4 {
		t.Fatalf("the procedure has %d code blocks; update this test", len(steps))
	}
	install := func(m *machine.Machine, from string) {
		s.desk.Run(fmt.Sprintf("install '%s'/* '%s'", from, m.Programs))
	}
	for _, m := range nodes {
		install(m, previous)
		byCassandraFile(s, m, noSecret, withPasswords)
		m.StartAgent()
	}
	s.awaitRing(nodes...)
	first.Password()
	first.Run(`ctl cql -e "` + registersSchema("'datacenter1': 3") + "CREATE ROLE orders WITH LOGIN = true AND " +
		"PASSWORD = '" + ordersPassword + `'; GRANT ALL ON KEYSPACE k TO orders"`)
	for _, m := range nodes {
		s.await(m, "ctl cql -u orders -pw '"+ordersPassword+"' -e 'SELECT * FROM k.registers'", "0 rows")
	}
	finish := s.load(nodes, true)

	for _, m := range nodes {
		install(m, s.desk.Programs)
	}
	first.Run("ctl rolling upgrade --all")
	first.Run("ctl status", "CRITICAL: the cluster is not secured")
	first.Fail("ctl doctor", "without a login", "close-the-storage-port")
	byCassandraFile(s, late, noSecret, "")
	late.Launch()
	s.checkSecondAgent(late, false)
	late.Wipe()

	configureAll(nodes, steps[0])
	first.Run(steps[1])
	s.await(first, "ctl cert list", `(?s)(\nnode .*){3}`)
	configureAll(nodes, steps[2])
	first.Run(steps[3])
	finish()

	if status := first.Run("ctl status"); strings.Contains(status, "not secured") {
		t.Error(status)
	}
	late.Run("helenus-agent join 10.0.0.1 " + s.token(""))
	late.StartAgent()
	s.awaitRing(s.servers...)
	s.desk.Run(fmt.Sprintf("ctl cql %s 9042 -u orders -pw '%s' -e 'SELECT * FROM k.registers'", late.Address,
		ordersPassword))
}
