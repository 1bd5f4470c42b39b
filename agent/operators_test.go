package agent

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"helenus/ctl"
	"helenus/internal/adminapi/adminsocket"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

// secured is a node with passwords, permissions and TLS, and one role per access level, which has the level's name and
// the password "secret". The role none is an application that may read and write all tables.
type secured struct {
	*running
	dir  string // has ca.pem, and client.pem with the identity spiffe://test/ops
	port string // of the admin API on 127.0.0.1
	ca   []byte // DER
}

// issue returns a key and a certificate for template, signed by parent, or self-signed if that is nil.
func issue(t *testing.T, template, parent *x509.Certificate, by *ecdsa.PrivateKey) (*ecdsa.PrivateKey, []byte, string) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template.SerialNumber, template.NotAfter = big.NewInt(1), time.Now().Add(time.Hour)
	if parent == nil {
		parent, by = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), by)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	if err != nil || keyErr != nil {
		t.Fatal(err, keyErr)
	}
	return key, der, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})) +
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

func startSecured(t *testing.T) *secured {
	t.Helper()
	authority := &x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}
	authority.Subject.CommonName = "test CA"
	key, der, _ := issue(t, authority, nil, nil)
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	_, _, node := issue(t, &x509.Certificate{IPAddresses: []net.IP{{127, 0, 0, 1}}}, authority, key)
	_, _, user := issue(t, &x509.Certificate{URIs: []*url.URL{{Scheme: "spiffe", Host: "test", Path: "/ops"}}},
		authority, key)
	s := &secured{dir: t.TempDir(), ca: der}
	for name, text := range map[string]string{"ca.pem": ca, "client.pem": user, "password": "secret\n",
		"jmx.password": "view other\noperate secret\n"} {
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.running = start(t, vfstest.NewMem(), "authenticator=PasswordAuthenticator", "authorizer=CassandraAuthorizer",
		fmt.Sprintf("client_encryption_options={enabled: true, optional: true, require_client_auth: optional, "+
			"ssl_context_factory: {class_name: PEMBasedSslContextFactory, parameters: {private_key: %q, "+
			"trusted_certificates: %q}}}", node+ca, ca))
	const hash = "$2a$04$UKc.iWI7ucozCssU/XSMg..JWWDo5GUAs84FyISpjo/S33DfmYK9y" // of "secret", at the lowest cost
	for role, grant := range map[string]string{"none": "ALL PERMISSIONS ON ALL KEYSPACES",
		"view":    "SELECT ON ALL MBEANS",
		"operate": "EXECUTE ON ALL MBEANS", "administer": "MODIFY ON ALL MBEANS"} {
		s.cql(fmt.Sprintf("CREATE ROLE '%s' WITH LOGIN = true AND HASHED PASSWORD = '%s'", role, hash),
			fmt.Sprintf("GRANT %s TO '%s'", grant, role))
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := ln.Addr().(*net.TCPAddr).AddrPort()
	socket, err := adminsocket.Listen(adminsocket.Default(at))
	if err != nil {
		t.Fatal(err)
	}
	s.port = fmt.Sprint(at.Port())
	for _, ln := range []net.Listener{ln, socket} {
		ended := make(chan error)
		go func() { ended <- s.admin.API.Run(t.Context(), ln) }()
		t.Cleanup(func() { <-ended })
	}
	return s
}

// ctl runs a command line, in which DIR and PORT stand for s.dir and s.port, and checks its exit code and output.
func (s *secured) ctl(line string, code int, want string) {
	s.t.Helper()
	var out bytes.Buffer
	args := strings.Fields(strings.NewReplacer("DIR", s.dir, "PORT", s.port).Replace(line))
	got := ctl.Run(s.t.Context(), ctl.Env{Args: args, Out: &out, Err: &out,
		Getenv: func(name string) string { return map[string]string{"HOME": s.dir}[name] }})
	if got != code || !strings.Contains(out.String(), want) {
		s.t.Errorf("ctl %s: code %d, want %d and %q\n%s", line, got, code, want, out.String())
	}
}

// send sends a request from loopback as a role, or without credentials if role is empty. Headers are pairs of name and
// value, in which "From" sets the client's address.
func (r *running) send(role, method, target, body string, headers ...string) *httptest.ResponseRecorder {
	if strings.HasPrefix(target, "/") {
		target = "http://127.0.0.1:7199" + target
	}
	req := httptest.NewRequest(method, target, strings.NewReader(body))
	req.RemoteAddr = "127.0.0.1:1"
	req.Header.Set("Content-Type", "application/json")
	if role != "" {
		req.SetBasicAuth(role, "secret")
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
		if headers[i] == "From" {
			req.RemoteAddr = headers[i+1]
		}
	}
	w := httptest.NewRecorder()
	r.admin.API.ServeHTTP(w, req)
	return w
}

// audited stops the node, checks that its audit log has a line with all the fragments of each list, and returns the
// log.
func (r *running) audited(wanted ...[]string) string {
	r.t.Helper()
	r.stop()
	names, err := r.resources.Env.FS.List("/data/audit.logs")
	if err != nil {
		r.t.Fatal(err)
	}
	var all string
	for _, name := range names {
		text, err := vfs.ReadFile(r.resources.Env.FS, "/data/audit.logs/"+name, 1<<24)
		if err != nil {
			r.t.Fatal(err)
		}
		all += string(text)
	}
	for _, fragments := range wanted {
		found := false
		for line := range strings.Lines(all) {
			has := true
			for _, f := range fragments {
				has = has && strings.Contains(line, f)
			}
			found = found || has
		}
		if !found {
			r.t.Errorf("no audit record with %q in\n%s", fragments, all)
		}
	}
	return all
}

// TestEveryOperationHasALevel walks all operations of a node. Each must declare a level, and must refuse callers below
// it over HTTP, when it is forwarded, and in the table that the relay and the console use.
func TestEveryOperationHasALevel(t *testing.T) {
	s := startSecured(t)
	for _, op := range s.admin.API.Table() {
		if op.Level < operation.Known || op.Level > operation.Administer {
			t.Fatalf("%s declares no level", op.Name)
		}
		if op.Level == operation.Known && !slices.Contains([]string{"ready", "whoami", "identity"}, op.Name) {
			t.Errorf("%s is open to every role", op.Name)
		}
		target := operation.Prefix + strings.NewReplacer("{", "", "}", "").Replace(op.Path)
		if w := s.send("", op.Method(), target, ""); w.Code != http.StatusUnauthorized {
			t.Errorf("%s without credentials: %d %s", op.Name, w.Code, w.Body)
		}
		for level := range op.Level {
			ctx := operation.WithCaller(t.Context(), operation.Caller{Name: "x", Level: level})
			if _, err := op.Run(ctx, reflect.Zero(op.Request).Interface()); report.KindOf(err) != report.Forbidden {
				t.Errorf("%s for a relayed caller with the level %q: %v", op.Name, level, err)
			}
			for _, member := range []string{"", "127.0.0.1", "10.9.9.9"} {
				if level == 0 {
					break
				}
				w := s.send(level.String(), op.Method(), target, "not JSON", operation.MemberHeader, member)
				if w.Code != http.StatusForbidden {
					t.Errorf("%s as %s on member %q: %d %s", op.Name, level, member, w.Code, w.Body)
				}
			}
		}
	}
}

func TestAccessLevels(t *testing.T) {
	s := startSecured(t)
	const as = "-p PORT -pw secret -u "
	s.ctl(as+"view status", 0, "UN")
	s.ctl(as+"view flush", 1, "flush needs the access level operate, but role view has view: a superuser can run "+
		"GRANT EXECUTE ON ALL MBEANS TO 'view'")
	s.ctl(as+"operate status", 0, "UN")
	s.ctl(as+"operate flush --all", 0, "")
	s.ctl(as+"operate recover", 0, "")
	s.ctl(as+"operate recover --lose-writes", 1, "GRANT MODIFY")
	s.ctl(as+"operate removenode 10.9.9.9 --lose-writes", 1, "--lose-writes needs the access level administer")
	s.ctl(as+"administer recover --lose-writes", 0, "Nothing was recovered")
	s.ctl(as+"operate recover --accept-loss", 1, "GRANT MODIFY")
	s.ctl(as+"administer recover --accept-loss", 0, "Nothing was recovered")
	s.ctl(as+"operate config set read_request_timeout 7s", 1, "GRANT MODIFY")
	s.ctl(as+"administer config set read_request_timeout 7s", 0, "")
	s.ctl(as+"administer config set read_request_timeout hunter2", 1, "")
	s.cql("GRANT 'operate' TO 'none'")
	s.ctl(as+"none whoami", 0, "Access level: operate")
	s.cql("REVOKE 'operate' FROM 'none'")
	s.ctl(as+"none whoami", 0, "Access level: none")
	log := s.audited(
		[]string{"ADMIN_OPERATION", `"user":"operate"`, `"source":"127.0.0.1"`, `"via":"password"`, `"flush`},
		[]string{"ADMIN_OPERATION", `"user":"operate"`, `"via":"password, through 127.0.0.1"`, `"flush`},
		[]string{"ADMIN_OPERATION", `"user":"administer"`, "read_request_timeout", "7s"},
		[]string{"ADMIN_REFUSED", `"user":"view"`, `"flush`},
		[]string{"LOGIN_SUCCESS", `"interface":"admin"`, `"user":"view"`})
	if strings.Contains(log, "hunter2") || strings.Contains(log, `"operation":"status`) {
		t.Errorf("the audit log has an invalid value, or a query:\n%s", log)
	}
}

// Without an authorizer every role may read and write all data, but only superusers may use the admin API.
func TestAccessWithoutAuthorizer(t *testing.T) {
	n, _ := loggedIn(t)
	if w := n.send("ann", "GET", "/v1/status", ""); w.Code != 403 ||
		!strings.Contains(w.Body.String(), "only superusers") {
		t.Errorf(`status request of an ordinary role returned %d %s, want 403 "only superusers"`, w.Code, w.Body)
	}
	n.cql("ALTER ROLE ann WITH SUPERUSER = true")
	if w := n.send("ann", "POST", "/v1/flush", ""); w.Code != 200 {
		t.Errorf("flush request of a superuser returned %d %s, want 200", w.Code, w.Body)
	}
}

func TestCtlCredentials(t *testing.T) {
	s := startSecured(t)
	const tls = "-p PORT --certfile DIR/ca.pem "
	s.ctl("-p PORT whoami", 0, "Identified by: socket\nAccess level: administer")
	s.ctl("-p PORT -u operate -pwf DIR/jmx.password whoami", 0, "Name: operate")
	s.ctl("-p PORT -u operate whoami", 1, "no password for operate")
	s.ctl(tls+"--ssl -u view -pwf DIR/password whoami", 0, "Name: view\nIdentified by: password")
	s.ctl("-p PORT --ssl -u view -pw secret whoami", 1, "name the cluster's CA with --certfile")
	s.ctl(tls+"-h localhost -u view -pw secret whoami", 1, "--server-name")
	s.ctl(tls+"-h localhost --server-name 127.0.0.1 -u view -pw secret whoami", 0, "Name: view")
	s.ctl(tls+"--usercert DIR/client.pem whoami", 1, "'spiffe://test/ops' not authorized")
	s.cql("ADD IDENTITY 'spiffe://test/ops' TO ROLE 'operate'")
	s.ctl(tls+"--usercert DIR/client.pem whoami", 0, "Name: operate\nIdentified by: certificate")

	const encrypted = "SELECT/**/ssl_enabled/**/FROM/**/system_views.clients" // one word
	s.cql("GRANT SELECT ON system_views.clients TO 'none'")
	s.ctl(tls+"-u none -pw secret cql -e "+encrypted, 0, "True")
	s.ctl("-u none -pw secret --certfile DIR/ca.pem stress builtin write -n 10 --node "+s.Address(), 0, "Results")
	s.ctl("-u none -pw secret --ssl stress builtin write -n 10 --node "+s.Address(), 1, "unknown authority")
	s.ctl("-u none -pw secret --certfile DIR/ca.pem stress write n=10 no-warmup -rate threads=1 -node "+s.Address(), 0,
		"Results")

	s.ctl("-p PORT -u view -pw wrong whoami", 1, "Provided username view and/or password are incorrect")
	s.audited([]string{"LOGIN_ERROR", `"interface":"admin"`, `"user":"view"`})
}

func TestCtlLogin(t *testing.T) {
	s := startSecured(t)
	config := filepath.Join(s.dir, ".config", "helenus")
	const login = "login prod -p PORT -u operate -pw secret "
	fingerprint := fmt.Sprintf("sha256:%x", sha256.Sum256(s.ca))
	s.ctl(login+"--ssl", 1, "unknown CA with the fingerprint "+fingerprint)
	s.ctl(login+"--fingerprint sha256:00", 1, "not the one that you gave")
	s.ctl("login ../x -p PORT -u operate -pw secret", 1, "invalid cluster name")
	s.ctl("login prod -p PORT --usercert DIR/client.pem --certfile DIR/ca.pem", 1, "not authorized")
	if _, err := os.Stat(config); err == nil {
		t.Error("a failed login was stored")
	}
	s.ctl(login+"--fingerprint "+fingerprint, 0, "as operate, with access level operate")
	s.ctl("whoami", 0, "Name: operate")
	s.ctl("flush --all", 0, "")
	if text, _ := os.ReadFile(filepath.Join(config, "logins/prod/members.json")); !bytes.Contains(text,
		[]byte(`"shows_cluster_id": true`)) {
		t.Errorf("the login does not insist on the cluster's ID:\n%s", text)
	}
	s.ctl("-u view whoami", 1, "the stored password of prod was not used")
	s.ctl("-u view --password-file DIR/password whoami", 0, "Name: view")
	s.ctl("login second -p PORT -u view -pw secret --certfile DIR/ca.pem --no-save-password", 0, "--cluster second")
	s.ctl("--cluster second whoami", 1, "no password for view")
	for name, want := range map[string]os.FileMode{"ctl.yaml": 0o600, "logins/prod": 0o700,
		"logins/prod/password": 0o600} {
		if info, err := os.Stat(filepath.Join(config, name)); err != nil || info.Mode().Perm() != want {
			t.Errorf("%s: %v, %v", name, info, err)
		}
	}
	if text, _ := os.ReadFile(filepath.Join(config, "ctl.yaml")); bytes.Contains(text, []byte("secret")) ||
		!bytes.Contains(text, []byte("ssl: true")) {
		t.Errorf("ctl.yaml:\n%s", text)
	}
	s.ctl("logout prod", 0, "")
	s.ctl("--cluster prod whoami", 1, "has second")
	if _, err := os.Stat(filepath.Join(config, "logins/prod")); err == nil {
		t.Error("the password outlives the logout")
	}
}

// An application's role may use all tables, but nothing of the admin API. Even the level view shows no row data.
func TestAttackerApplicationOnAdminPort(t *testing.T) {
	s := startSecured(t)
	const as = "-p PORT -u none -pw secret "
	s.ctl(as+"disablebinary", 1, "needs the access level operate")
	s.ctl(as+"import ks t /data/other", 1, "needs the access level administer")
	for _, target := range []string{"/", "/settings", "/metrics", "/discovery", "/openapi.json", "/v1/settings"} {
		if w := s.send("none", "GET", target, ""); w.Code != 403 || strings.Contains(w.Body.String(), "assembled") {
			t.Errorf("%s: %d %s", target, w.Code, w.Body)
		}
	}
	s.cql(keyspaceKS, "CREATE TABLE ks.t (k int PRIMARY KEY)")
	s.ctl("-p PORT import ks t /private", 1, "/private")
	for _, role := range []string{"administer", "operate"} {
		jobs, err := operation.Jobs.Ask(asRole(t.Context(), role), s.admin.API.Table(), report.Empty{})
		if err != nil || strings.Contains(jobs.Jobs[0].Error, "private") != (role == "administer") {
			t.Errorf("jobs as %s: %+v, %v", role, jobs, err)
		}
	}
	if w := s.send("operate", "GET", "/hot", ""); w.Code != 403 {
		t.Errorf("hot partitions: %d", w.Code)
	}
	if w := s.send("view", "GET", "/v1/settings", ""); w.Code != 200 ||
		strings.Contains(w.Body.String(), "PRIVATE KEY") {
		t.Errorf("settings: %d %s", w.Code, w.Body)
	}
	s.audited([]string{"ADMIN_REFUSED", `"user":"none"`, `"source":"127.0.0.1"`, "switchbinary"})
}

func asRole(ctx context.Context, role string) context.Context {
	c := operation.Caller{Name: role, Via: operation.ViaPassword}
	_ = c.Level.UnmarshalText([]byte(role)) // a wrong name leaves a level that is refused
	return operation.WithCaller(ctx, c)
}

// Another host gets nothing but the health checks without TLS and a login, even if it knows a password.
func TestAttackerOtherHostOnAdminPort(t *testing.T) {
	s := startSecured(t)
	for _, tt := range []struct {
		role, target string
		code         int
	}{
		{"administer", "http://127.0.0.1:7199/v1/status", 403},
		{"administer", "http://db1:7199/metrics", 403},
		{"", "http://db1:7199/", 307},
		{"", "http://db1:7199/healthz", 200},
		{"", "http://db1:7199/readyz", 200},
		{"", "https://db1:7199/", 401},
		{"", "https://db1:7199/metrics", 401},
		{"", "https://db1:7199/discovery", 401},
		{"view", "https://db1:7199/discovery", 200},
		{"administer", "http://db1:7199/discovery", 403},
		{"", "https://db1:7199/openapi.json", 401},
		{"", "https://db1:7199/v1/ready", 401},
		{"view", "https://db1:7199/metrics", 200},
		{"view", "https://db1:7199/v1/status", 200},
	} {
		w := s.send(tt.role, "GET", tt.target, "", "From", "203.0.113.9:1")
		if body := w.Body.String(); w.Code != tt.code ||
			(tt.role == "" && (strings.Contains(body, "assembled") || strings.Contains(body, s.HostID().String()))) {
			t.Errorf("%s as %q: %d %.300s", tt.target, tt.role, w.Code, body)
		}
	}
	s.audited([]string{"ADMIN_REFUSED", `"source":"203.0.113.9"`})
}

// A page in the browser of an operator who is logged in cannot use the session.
func TestAttackerWebPage(t *testing.T) {
	s := startSecured(t)
	const own, form = "https://db1:7199", "application/x-www-form-urlencoded"
	const credentials = "username=administer&password=secret&next=//evil.example"
	w := s.send("", "POST", own+"/login", credentials, "Content-Type", form, "Origin", own)
	if w.Code != 303 || w.Header().Get("Location") != "/" {
		t.Fatalf("login: %d, to %q", w.Code, w.Header().Get("Location"))
	}
	cookie, attributes, _ := strings.Cut(w.Header().Get("Set-Cookie"), ";")
	if !strings.HasPrefix(cookie, "__Host-") || attributes != " Path=/; HttpOnly; Secure; SameSite=Lax" {
		t.Errorf("cookie %s;%s", cookie, attributes)
	}
	for _, tt := range []struct {
		name, method, target, body string
		headers                    []string
		code                       int
	}{
		{"operation", "POST", own + "/v1/drain", "", []string{"Origin", "https://evil.example"}, 403},
		{"operation from an injected script", "POST", own + "/v1/drain", "", []string{"Origin", own}, 401},
		{"reading a page", "GET", own + "/", "", []string{"Sec-Fetch-Site", "cross-site"}, 403},
		{"another port", "GET", own + "/", "", []string{"Sec-Fetch-Site", "same-site"}, 403},
		{"logout", "POST", own + "/logout", "", []string{"Origin", "https://evil.example"}, 403},
		{"logout without an origin", "POST", own + "/logout", "", nil, 403},
		{"login", "POST", own + "/login", credentials, []string{"Content-Type", form, "Origin", "null"}, 403},
		{"guessing through a rebound name", "POST", "http://evil.example:7199/login", credentials,
			[]string{"Content-Type", form, "Origin", "http://evil.example:7199"}, 403},
		{"the operator", "GET", own + "/", "", nil, 200},
	} {
		if w := s.send("", tt.method, tt.target, tt.body, append(tt.headers, "Cookie", cookie)...); w.Code != tt.code {
			t.Errorf("%s: %d %.300s", tt.name, w.Code, w.Body)
		}
	}
	s.audited([]string{"ADMIN_REFUSED", "POST /v1/drain", "cross-origin"},
		[]string{"LOGIN_SUCCESS", `"user":"administer"`, `"via":"console"`})
}
