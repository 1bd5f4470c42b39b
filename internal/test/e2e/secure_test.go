//go:build linux

package e2e

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/pki"
	"helenus/internal/test/machine"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// site is a cluster whose hosts are set up and operated with the documented commands.
type site struct {
	t       *testing.T
	servers []*machine.Machine
	desk    *machine.Machine // where operators and applications are
	// clientTLS is what the test's own connections use. Nil means plaintext.
	clientTLS atomic.Pointer[tls.Config]
}

const (
	installGuide = "docs/operations/install.md"
	installFile  = "../../../" + installGuide
	configFile   = "/etc/helenus/helenus.yaml"
	keyFile      = "/var/lib/helenus/data/node-identity/node.key"

	cqlPort        = 9042 // each host has its own network
	ordersPassword = "tea for two"
	// superuserCtl runs the command that follows it on the desk, after logIn, and superuserCQL the statements.
	superuserCtl = "ctl -h 10.0.0.1 --certfile ca.pem -u cassandra -pwf first.password "
	superuserCQL = superuserCtl + "cql -e "
)

func newSite(t *testing.T, servers int) *site {
	testenv.NeedLong(t)
	s := &site{t: t}
	s.servers, s.desk = machine.New(t, servers)
	t.Parallel() // these tests mostly wait; only now, so that they do not all compile the same programs at once
	return s
}

// trustCA gives the cluster's current CA certificates to the desk and to the test's own connections.
func (s *site) trustCA() {
	s.t.Helper()
	s.servers[1].Run("sudo ctl cert ca > ca.pem")
	s.desk.Write("ca.pem", s.servers[1].Read("ca.pem"))
	s.trust(s.desk.Read("ca.pem"))
}

func (s *site) trust(pem string) {
	s.t.Helper()
	trust, err := pki.ParseTrust([]byte(pem))
	if err != nil {
		s.t.Fatal(err)
	}
	s.clientTLS.Store(&tls.Config{RootCAs: trust.Pool})
}

// logIn gives the desk what it needs for superuserCQL.
func (s *site) logIn() {
	s.t.Helper()
	s.trustCA()
	s.desk.Write("first.password", s.servers[0].Password())
}

// dial connects from the desk. With TLS it verifies the node's certificate, including its address.
func (s *site) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.desk.Dial(ctx, network, address)
	config := s.clientTLS.Load().Clone()
	if err != nil || config == nil {
		return conn, err
	}
	config.ServerName, _, _ = net.SplitHostPort(address)
	secured := tls.Client(conn, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		conn.Close()
		return nil, err
	}
	return secured, nil
}

// registersSchema returns the statements that create the table of a ringLoad.
func registersSchema(replication string) string {
	return "CREATE KEYSPACE k WITH replication = {'class': 'NetworkTopologyStrategy', " + replication + "}; " +
		"CREATE TABLE k.registers (key int, row int, value bigint, PRIMARY KEY (key, row));"
}

// createOrders creates the table of a ringLoad and the role orders, and waits until the servers know them.
func (s *site) createOrders(replication string, servers []*machine.Machine) {
	s.t.Helper()
	s.desk.Run(superuserCQL + `"` + registersSchema(replication) +
		"CREATE ROLE orders WITH LOGIN = true AND PASSWORD = '" + ordersPassword + "'; " +
		`GRANT MODIFY ON KEYSPACE k TO orders; GRANT SELECT ON KEYSPACE k TO orders"`)
	s.awaitOrders(servers)
}

// awaitOrders waits until the role orders can read its empty table through each of the servers.
func (s *site) awaitOrders(servers []*machine.Machine) {
	s.t.Helper()
	for _, m := range servers {
		s.await(s.desk, fmt.Sprintf(`ctl cql %s --certfile ca.pem -u orders -pw '%s' -e "SELECT * FROM k.registers"`,
			m.Address, ordersPassword), "0 rows")
	}
}

// load starts a light load at QUORUM as the role orders, whose clients keep reconnecting. The returned function ends
// it, and checks that no request has failed and no write is lost.
// If nodesStop is set, clients fail over to other nodes as drivers do. Otherwise every connection must succeed.
func (s *site) load(servers []*machine.Machine, nodesStop bool) (finish func()) {
	var nodes []*process
	for _, m := range servers {
		nodes = append(nodes, &process{t: s.t, host: m.Address.String(), cql: cqlPort, dial: s.dial,
			username: "orders", password: ordersPassword})
	}
	return s.loadNodes(nodes, nodesStop)
}

// loadNodes is like load, with the addresses and credentials of nodes.
func (s *site) loadNodes(nodes []*process, nodesStop bool) (finish func()) {
	l := newLoad(s.t, helenus.Quorum, 0, nodes...)
	l.pause = 20 * time.Millisecond
	l.perConnection = 100
	l.mixed = true
	for _, r := range slices.Concat(l.rows...) {
		r.mixed = true
	}
	l.connectAttempts = 1
	if nodesStop {
		l.connectAttempts, l.resend = len(nodes), true
	}
	l.begin()
	end := sync.OnceFunc(l.end)
	s.t.Cleanup(end)
	progress := func() {
		goal := l.acked.Load() + 100
		eventually(s.t, "acknowledged writes", func() bool { return l.acked.Load() > goal || l.failed.Load() > 0 })
	}
	progress()
	return func() {
		s.t.Helper()
		progress()
		end()
		s.t.Logf("load: %s", l)
		if l.failed.Load() > 0 {
			s.t.Errorf("requests have failed: %s", l)
		}
		l.check(nodes[0], "at the end")
	}
}

// await repeats a command until it succeeds and its output matches a regular expression.
func (s *site) await(m *machine.Machine, command, pattern string) {
	s.t.Helper()
	testagent.Eventually(s.t, fmt.Sprintf("%q from %s on %s", pattern, command, m.Address), func() string {
		out, err := m.Try(command)
		if err == nil && regexp.MustCompile(pattern).MatchString(out) {
			return ""
		}
		wait(300 * time.Millisecond) // each attempt starts several processes
		return fmt.Sprint(out, err)
	})
}

// awaitRing waits until each of the servers sees exactly that many members, all of them up and normal.
func (s *site) awaitRing(servers ...*machine.Machine) {
	s.t.Helper()
	for _, m := range servers {
		s.await(m, "ctl status | grep '^[UD?][NLJM] ' | cut -c1-2", fmt.Sprintf(`^(UN\n){%d}$`, len(servers)))
	}
}

func (s *site) token(flags string) string {
	return strings.TrimSpace(s.servers[1].Run("ctl join-token create --quiet " + flags))
}

// unchanged checks that do leaves the files of a server as they were.
func (s *site) unchanged(m *machine.Machine, do func()) {
	s.t.Helper()
	before := m.Files()
	do()
	if after := m.Files(); !maps.Equal(before, after) {
		s.t.Errorf("the files of %s have changed from %q to %q", m.Address, slices.Sorted(maps.Keys(before)),
			slices.Sorted(maps.Keys(after)))
	}
}

// refused checks that a command fails with the given texts and changes no file.
func (s *site) refused(m *machine.Machine, command string, want ...string) {
	s.t.Helper()
	s.unchanged(m, func() { m.Fail(command, want...) })
}

// TestSecureClusterGrowsAndShrinks installs three nodes as the guide says, and adds two in another datacenter. With
// three replicas on these five hosts, it then decommissions one node and replaces the first, under load.
func TestSecureClusterGrowsAndShrinks(t *testing.T) {
	s := newSite(t, 5)
	setup := machine.Install(t, installFile, s.servers[:3], "")
	first := s.servers[0]
	second := s.servers[1]
	east := s.servers[3:]
	s.logIn()

	// Two hosts race for one use of a token.
	join := "helenus-agent join 10.0.0.2 --dc east "
	token := s.token("")
	outputs := make([]string, 2)
	errs := make([]error, 2)
	var joins sync.WaitGroup
	for i, m := range east {
		joins.Go(func() { // through different members
			outputs[i], errs[i] = m.Try(fmt.Sprintf("helenus-agent join 10.0.0.%d --dc east %s", i+1, token))
		})
	}
	joins.Wait()
	loser := slices.IndexFunc(errs, func(err error) bool { return err != nil })
	if loser < 0 || errs[1-loser] != nil || !strings.Contains(outputs[loser], "used up") {
		t.Fatalf("want one join to succeed and one to find the token used up: %v\n%s", errs, outputs)
	}
	east[loser].Run(join + s.token(""))
	for _, m := range east {
		m.StartAgent()
	}
	s.awaitRing(s.servers...)

	s.createOrders("'datacenter1': 2, 'east': 1", s.servers)
	finish := s.load(slices.Concat(s.servers[1:], s.servers[:1]), true)
	east[1].Run("ctl decommission")
	if _, err := os.Stat(east[1].Path(keyFile)); err == nil {
		t.Error("the decommissioned node still has its key")
	}
	s.awaitRing(s.servers[:4]...)

	// A planned stop, because the requests that a killed replica has in flight may time out.
	first.Run("ctl drain")
	first.Wipe()
	s.refused(first, setup[0], "already belongs to a cluster", "ctl join-token create")
	token = s.token("")
	s.refused(first, "helenus-agent join 10.0.0.2 "+token, "its address belongs to member", "--replace")
	s.await(second, "ctl status", `DN +10\.0\.0\.1 `)
	s.refused(first, "helenus-agent join 10.0.0.2 --replace 10.0.0.1 --dc east "+token, "omit --dc and --rack")
	first.Run("helenus-agent join 10.0.0.4 --replace 10.0.0.1 "+token, "datacenter datacenter1") // 10.0.0.4 is in east
	first.StartAgent()
	s.awaitRing(s.servers[:4]...)
	finish()
	second.Run("ctl cert list", "run: ctl cert rotate-ca")
}

// TestSecureClusterSetupErrors checks that init and join name the cause and the remedy of each mistake and change
// nothing, and that repeating them changes nothing either.
func TestSecureClusterSetupErrors(t *testing.T) {
	s := newSite(t, 4)
	setup := machine.Install(t, installFile, s.servers[:3], "")
	fresh := s.servers[3]
	const join, newToken = "helenus-agent join 10.0.0.2 ", "create a new one with `ctl join-token create`"
	expiring, valid := s.token("--ttl 1s"), s.token("")
	parts := strings.Split(valid, "-") // the prefix, the secret, and the fingerprint of the CA
	zeroed := func(part string) string { return strings.Replace(valid, part, strings.Repeat("0", len(part)), 1) }

	s.refused(fresh, join+valid[:60], "malformed or incomplete", "copy all of it")
	s.refused(fresh, join+zeroed(parts[1]), "token is unknown", newToken)
	s.refused(fresh, join+zeroed(parts[2]), "not signed by the CA that the token names", "check the address")
	s.refused(fresh, join+expiring, "token expired at", newToken) // the unknown token has taken two seconds
	s.refused(fresh, setup[1], "used up", newToken)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	fresh.Write("clock", "10m")
	s.refused(fresh, fmt.Sprintf("%s=clock %s join 10.0.0.2 %s", clockVariable, self, valid), "its clock is", "NTP")

	// None of the failures has used the valid token.
	fresh.Run(join+valid, "has accepted this node")
	// The first host comes last, because the others need it to respond.
	for i, m := range []*machine.Machine{fresh, s.servers[2], s.servers[0]} {
		command := []string{join + valid, setup[2], setup[0]}[i]
		m.Kill() // a running agent changes files too
		s.unchanged(m, func() { m.Run(command, "already belongs") })
		m.Run("chown root " + keyFile)
		s.refused(m, command, "cannot read the node's private key", "must be readable by the user")
		s.refused(m, "setpriv --reuid=helenus --regid=helenus --clear-groups helenus-agent",
			"cannot read the node's private key", "must be readable by the user")
	}
}

// TestSecureClusterFromAnotherHost uses ctl and the console with each kind of credential.
func TestSecureClusterFromAnotherHost(t *testing.T) {
	s := newSite(t, 3)
	machine.Install(t, installFile, s.servers, "")
	s.logIn()
	s.awaitRing(s.servers...)
	desk := s.desk
	for _, m := range s.servers {
		m.Run("ctl -h "+m.Address.String()+" whoami", "root", "administer")
		m.Fail("setpriv --reuid=1000 --regid=1000 --clear-groups env HOME=/ ctl -h " + m.Address.String() + " status")
	}
	desk.Run(superuserCQL + `"CREATE ROLE ops WITH LOGIN = true AND PASSWORD = 'on call'; ` +
		`GRANT EXECUTE ON ALL MBEANS TO ops; GRANT ALL ON ALL KEYSPACES TO ops"`)
	desk.Write("ops.password", "on call\n")
	const (
		remote   = "ctl -h 10.0.0.1 --certfile ca.pem "
		admin    = remote + "-u cassandra -pwf first.password "
		query    = ` cql -e "SELECT cluster_name FROM system.local"`
		lastNode = "UN  10.0.0.3"
	)
	desk.Fail(remote+"status", "requires a login")
	desk.Fail(remote+"-u ops -pw wrong status", "incorrect")
	desk.Fail("ctl -h 10.0.0.1 -u ops -pwf ops.password status", "--certfile")
	desk.Run(admin + "cert issue ops ops.pem")
	for _, ctl := range []string{remote + "-u ops -pwf ops.password", remote + "--usercert ops.pem"} {
		desk.Run(ctl+" status", lastNode)
		desk.Run(ctl + " flush --all")
		desk.Run(ctl+" version --all", "10.0.0.1", "10.0.0.2", "10.0.0.3")
		desk.Fail(ctl+" join-token create", "administer")
		desk.Run(ctl+query, "shop")
		stress := strings.Replace(ctl, "-h 10.0.0.1 ", "", 1) + " stress "
		desk.Run(stress + "builtin write -n 200 --node 10.0.0.1")
		desk.Run(stress + "builtin read -n 200 --node 10.0.0.2")
	}

	id := func(kind string) string {
		return regexp.MustCompile(`(?m)^` + kind + ` .* (\w{64})\s*$`).FindStringSubmatch(desk.Run(admin +
			"cert list"))[1]
	}
	desk.Run("ctl login file -h 10.0.0.2 -u ops -pwf ops.password --certfile ca.pem")
	desk.Run("ctl login print -h 10.0.0.3 -u ops -pwf ops.password --fingerprint sha256:" + id("ca"))
	desk.Run("ctl login cert -h 10.0.0.3 --usercert ops.pem --certfile ca.pem")
	for _, ctl := range []string{"ctl", "ctl --cluster print", "ctl --cluster cert"} {
		desk.Run(ctl+" status", lastNode)
		desk.Run(ctl+query, "shop")
		desk.Run(ctl + " stress builtin read -n 100")
	}
	s.servers[0].Run("ctl"+query, "shop")
	s.servers[0].Run("ctl stress builtin read -n 100")
	s.servers[0].Run("ctl stress write n=100 no-warmup -rate threads=2")
	s.servers[1].Fail("ctl"+query, "see -u") // only the first node has the password
	desk.Run("ctl logout cert; ctl logout print; ctl logout file")
	s.checkConsole("ops", "on call")

	// The cluster gets a CA whose key the test knows, as a removed node might. The identity in ops.pem is public.
	authority, err := pki.New("known", time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	own, err := authority.PEM()
	if err != nil {
		t.Fatal(err)
	}
	desk.Write("known.pem", string(own))
	desk.Write("forged.pem", forge(t, authority, desk.Read("ops.pem")))
	desk.Run(admin + "cert rotate-ca --ca known.pem")
	desk.Run(remote+"--usercert ops.pem status", lastNode) // it outlives the CA that signed it
	rejected := func(file string) {
		desk.Fail(remote + "--usercert " + file + " status")
		desk.Fail("ctl cql 10.0.0.1 9042 --certfile ca.pem --usercert " + file + ` -e "LIST ROLES OF ops"`)
	}
	rejected("forged.pem")
	desk.Run(admin + "cert revoke " + id("client"))
	rejected("ops.pem")
	s.await(s.servers[0], "grep -rh 'was revoked' /var/lib/helenus/data/audit.logs", `"interface":"cql"`)
	s.await(s.servers[0], "grep -rh 'was revoked' /var/lib/helenus/data/audit.logs", `"interface":"admin"`)
}

// forge returns a key and a certificate from authority with the subject of the client certificate in genuine.
func forge(t *testing.T, authority *pki.Authority, genuine string) string {
	pair, err1 := tls.X509KeyPair([]byte(genuine), []byte(genuine))
	key, err2 := pki.NewKey()
	if err := cmp.Or(err1, err2); err != nil {
		t.Fatal(err)
	}
	leaf, err := authority.Sign(pki.Subject{Name: pair.Leaf.Subject.CommonName, URI: pair.Leaf.URIs[0],
		NotBefore: time.Now().Add(-time.Minute), NotAfter: time.Now().Add(time.Hour)}, key.Public())
	if err != nil {
		t.Fatal(err)
	}
	text, err := pki.Keystore(key, leaf.Raw, authority.Certificate().Raw)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// checkConsole logs in to the console from the desk. Another test does so in a real browser.
func (s *site) checkConsole(username, password string) {
	jar, _ := cookiejar.New(nil) // never fails
	browser := http.Client{Jar: jar, Transport: &http.Transport{DialTLSContext: s.dial, DisableKeepAlives: true}}
	expect := func(status int, showsNodes bool) func(*http.Response, error) {
		return func(response *http.Response, err error) {
			s.t.Helper()
			if err != nil {
				s.t.Fatal(err)
			}
			defer response.Body.Close()
			page, err := io.ReadAll(response.Body)
			if err != nil || response.StatusCode != status || strings.Contains(string(page), "10.0.0.3") != showsNodes {
				s.t.Errorf("console: %s, %v, want %d\n%s", response.Status, err, status, page)
			}
		}
	}
	const console = "https://10.0.0.1:7199"
	expect(http.StatusUnauthorized, false)(browser.Get(console)) //nolint:bodyclose // expect closes it
	form := url.Values{"username": {username}, "password": {password}, "next": {"/"}}
	login, err := http.NewRequest(http.MethodPost, console+"/login", strings.NewReader(form.Encode()))
	if err != nil {
		s.t.Fatal(err)
	}
	login.Header = http.Header{"Origin": {console}, "Content-Type": {"application/x-www-form-urlencoded"}}
	expect(http.StatusOK, true)(browser.Do(login)) //nolint:bodyclose // expect closes it
}

// TestSecureClusterRotatesUnderLoad renews the nodes' certificates many times, and rotates the CA and the gossip key.
// No connection attempt or request may fail, and no node may be marked down.
func TestSecureClusterRotatesUnderLoad(t *testing.T) {
	s := newSite(t, 3)
	machine.Install(t, installFile, s.servers, "--set certificate_lifetime=10s")
	s.logIn()
	s.awaitRing(s.servers...)
	s.createOrders("'datacenter1': 3", s.servers)
	for _, m := range s.servers {
		m.Log.Reset()
	}
	finish := s.load(s.servers, false)

	// renewals waits until every node has presented n more certificates. Each takes five seconds.
	renewals := func(n int) {
		seen := map[*machine.Machine]map[time.Time]bool{}
		eventually(t, "certificates to be renewed", func() bool {
			done := true
			for _, m := range s.servers {
				conn, err := s.dial(t.Context(), "tcp", fmt.Sprint(m.Address, ":", cqlPort))
				if err != nil {
					t.Fatal(err)
				}
				if seen[m] == nil {
					seen[m] = map[time.Time]bool{}
				}
				seen[m][conn.(*tls.Conn).ConnectionState().PeerCertificates[0].NotAfter] = true
				conn.Close()
				done = done && len(seen[m]) > n
			}
			wait(500 * time.Millisecond)
			return done
		})
	}
	first, old := s.servers[0], s.desk.Read("ca.pem")
	first.Run("ctl cert rotate-gossip-key")
	renewals(2)
	first.Run("ctl cert rotate-ca") // replaces the gossip key again, while the first rotation is in progress
	renewals(2)
	s.trustCA()
	renewals(1)
	first.Run("ctl cert rotate-ca --finish")
	renewals(4) // by now the nodes have taken all three steps of the last gossip key's rotation
	finish()

	s.desk.Write("old.pem", old)
	for _, m := range s.servers {
		s.desk.Fail("ctl --certfile old.pem -u cassandra -pwf first.password status -h "+m.Address.String(),
			"unknown authority")
		if strings.Contains(m.Log.String(), "node is down") {
			t.Errorf("%s has marked a node down", m.Address)
		}
	}
}

// configureAll puts settings into the files of some servers, in place of those with the same names.
func configureAll(servers []*machine.Machine, settings string) {
	for _, m := range servers {
		text := m.Read(configFile)
		for line := range strings.Lines(settings) {
			name, _, _ := strings.Cut(line, ":")
			text = regexp.MustCompile(`(?m)^`+name+`:.*\n`).ReplaceAllString(text, "") + line
		}
		m.Write(configFile, strings.ReplaceAll(text, "ADDRESS", m.Address.String()))
	}
}

// TestOpenClusterIsSecuredUnderLoad follows the procedure in docs/operations/security.md, with its settings and
// commands.
func TestOpenClusterIsSecuredUnderLoad(t *testing.T) {
	s := newSite(t, 4)
	nodes := s.servers[:3]
	first := s.servers[0]
	late := s.servers[3]
	steps := machine.Blocks(machine.Section(t, "../../../docs/operations/security.md",
		"Secure a running open cluster"))
	if len(steps) != 7 {
		t.Fatalf("the procedure has %d code blocks; update this test", len(steps))
	}
	for _, m := range nodes {
		m.Run("helenus-agent init --insecure --seeds 10.0.0.1 --address " + m.Address.String())
		m.StartAgent()
	}
	s.awaitRing(nodes...)
	first.Run("ctl status", "not secured")
	first.Run(`ctl cql -e "` + registersSchema("'datacenter1': 3") + `"`)
	finish := s.load(nodes, true)

	configureAll(nodes, steps[0])
	first.Run(steps[1])
	s.await(first, "ctl cert list", `(?s)(\nnode .*){3}`)
	first.Run(steps[2])
	s.trust(first.Read("ca.pem"))
	configureAll(nodes, steps[3])
	first.Run(steps[4])
	first.Password()
	first.AwaitReady()
	first.Write("roles.cql", strings.NewReplacer("...", ordersPassword, "shop", "k").Replace(steps[5]))
	// On a busy machine, the application's failed logins may keep the node from hashing the new password in time.
	s.await(first, "ctl cql --certfile ca.pem -u cassandra -pwf /var/lib/helenus/data/first-superuser-password "+
		"-f roles.cql", "")
	first.Run(steps[6])
	finish()

	// The result is the same as that of init.
	s.logIn()
	for _, m := range nodes {
		status := s.desk.Run("ctl --certfile ca.pem -u cassandra -pwf first.password status -h " + m.Address.String())
		if strings.Contains(status, "not secured") {
			t.Errorf("%s is not secured", m.Address)
		}
		s.desk.Fail(fmt.Sprintf(`ctl cql %s 9042 --certfile ca.pem -e "SELECT * FROM k.registers"`, m.Address))
	}
	late.Run("helenus-agent join 10.0.0.1 " + s.token(""))
	late.StartAgent()
	s.awaitRing(s.servers...)
}
