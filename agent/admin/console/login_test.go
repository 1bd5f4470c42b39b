package console

import (
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus"
	"helenus/agent/admin/httpapi"
	"helenus/agent/security/auth"
	"helenus/internal/meta"
	"helenus/internal/metrics"
	"helenus/internal/token"
)

// secretHash is the bcrypt hash of "secret", at the lowest cost.
const secretHash = "$2a$04$UKc.iWI7ucozCssU/XSMg..JWWDo5GUAs84FyISpjo/S33DfmYK9y"

// secured is the console behind an admin server that has the superusers root and ops, and the role app.
type secured struct {
	*httpapi.Server
	t *testing.T

	mu    sync.Mutex
	state *meta.State
	now   time.Time
}

func newSecured(t *testing.T) *secured {
	s := &secured{t: t, state: meta.New(nil), now: now}
	at := netip.MustParseAddrPort("127.0.0.1:7000")
	s.apply(meta.Found{ClusterID: meta.ClusterID{1}, ClusterName: "c", Partitioner: token.Murmur3Partitioner{}.Name()},
		meta.Register{Node: meta.Node{HostID: helenus.HostID{1}, Broadcast: at, Listen: at, Native: at,
			Datacenter: "dc", Rack: "r", Tokens: []token.Token{token.FromInt64(0)}, Level: meta.CurrentLevel}},
		meta.CreateRole{Name: "root", Login: true, Superuser: true, Hash: secretHash},
		meta.CreateRole{Name: "ops", Login: true, Superuser: true, Hash: secretHash},
		meta.CreateRole{Name: "app", Login: true, Hash: secretHash})
	random := func(b []byte) { _, _ = rand.Read(b) }
	c := newConsole(t, cluster())
	server, err := httpapi.New(httpapi.Options{Registry: metrics.New(), Log: slog.New(slog.DiscardHandler),
		Pages: c.Pages(), Assets: c.Assets(), LoginForm: c.LoginForm, Rand: random,
		Now: func() time.Time { s.mu.Lock(); defer s.mu.Unlock(); return s.now },
		Auth: auth.New(auth.Options{Authorize: true, Rand: random,
			States: s}),
		TLS: testTLS(t),
	}, nil)
	if err != nil {
		t.Fatal(err)
	}
	s.Server = server
	return s
}

// testTLS returns a server configuration with httptest's certificate.
func testTLS(t *testing.T) func() *tls.Config {
	s := httptest.NewTLSServer(nil)
	t.Cleanup(s.Close)
	return func() *tls.Config { return s.TLS }
}

func (s *secured) apply(changes ...meta.Change) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range changes {
		var err error
		if s.state, err = meta.Apply(s.state, c); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *secured) send(method, path, cookie string, body io.Reader) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "https://db1:7199"+path, body)
	r.Header.Set("Origin", "https://db1:7199")
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Cookie", cookie)
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

// login returns the session's cookie, or "" if the login is refused.
func (s *secured) login(role string) string {
	w := s.send("POST", "/login", "", strings.NewReader("password=secret&username="+role))
	cookie, _, _ := strings.Cut(w.Header().Get("Set-Cookie"), ";")
	return cookie
}

func (s *secured) works(cookie string) bool { return s.send("GET", "/tables", cookie, nil).Code == 200 }

func TestSessionsEnd(t *testing.T) {
	no, otherHash := false, strings.Replace(secretHash, "$04$", "$05$", 1)
	for name, end := range map[string]func(s *secured, cookie string){
		"logout":   func(s *secured, cookie string) { s.send("POST", "/logout", cookie, nil) },
		"password": func(s *secured, _ string) { s.apply(meta.AlterRole{Name: "ops", Hash: &otherHash}) },
		"no login": func(s *secured, _ string) { s.apply(meta.AlterRole{Name: "ops", Login: &no}) },
		"no level": func(s *secured, _ string) { s.apply(meta.AlterRole{Name: "ops", Superuser: &no}) },
		"dropped and created again": func(s *secured, _ string) {
			s.apply(meta.DropRole{Name: "ops"},
				meta.CreateRole{Name: "ops", Login: true, Superuser: true, Hash: secretHash})
		},
		"idle": func(s *secured, _ string) { s.now = s.now.Add(time.Hour) },
		"old": func(s *secured, cookie string) {
			for i := range 24 {
				if !s.works(cookie) {
					s.t.Fatalf("a session in use ended after %d half hours", i)
				}
				s.now = s.now.Add(30 * time.Minute)
			}
		},
		"too many": func(s *secured, _ string) {
			others := s.login("root")
			for range 40 {
				s.login("ops")
			}
			if !s.works(others) {
				s.t.Error("one role ended the session of another")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSecured(t)
			cookie := s.login("ops")
			if !s.works(cookie) || s.works(cookie+"x") || s.login("app") != "" {
				t.Fatal("the login lets the wrong callers in")
			}
			end(s, cookie)
			if s.works(cookie) {
				t.Error("the session goes on")
			}
		})
	}
}

// listen serves on a loopback port until the test ends, and returns its address. wrap may replace the listener.
func (s *secured) listen(wrap func(net.Listener) net.Listener) netip.AddrPort {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		s.t.Fatal(err)
	}
	ended := make(chan error)
	go func() { ended <- s.Run(s.t.Context(), wrap(ln)) }()
	s.t.Cleanup(func() { <-ended })
	return ln.Addr().(*net.TCPAddr).AddrPort()
}

const (
	atForm   = "document.readyState === 'complete' && document.querySelector('.login') != null"
	loggedIn = "document.querySelector('.role span')?.textContent === 'ops' && " + isLive
)

// logIn fills in the login form and sends it.
func (p *page) logIn(role, password string) {
	p.t.Helper()
	p.wait(atForm)
	for _, field := range [][2]string{{"username", role}, {"password", password}} {
		p.point("document.querySelector('[name="+field[0]+"]')", true)
		p.value("document.activeElement.select()")
		p.must("Input.insertText", map[string]any{"text": field[1]}, new(any))
	}
	p.point("document.querySelector('.login button')", true)
}

// TestLoginInBrowser logs in and out with the keyboard and the mouse, with TLS and on plain loopback.
func TestLoginInBrowser(t *testing.T) {
	browser := needBrowser(t)
	s := newSecured(t)
	address := s.listen(func(ln net.Listener) net.Listener { return ln })
	p := openPage(t, browser, "about:blank")
	p.must("Security.setIgnoreCertificateErrors", map[string]any{"ignore": true}, new(any))
	for _, scheme := range []string{"https", "http"} {
		p.must("Page.navigate", map[string]any{"url": fmt.Sprintf("%s://%s/tables", scheme, address)}, new(any))
		p.logIn("ops", "wrong")
		p.wait("document.querySelector('[role=alert]')?.textContent.includes('incorrect')")
		p.wait("document.querySelector('[name=username]').value === 'ops'")
		p.logIn("app", "secret")
		p.wait("document.querySelector('[role=alert]')?.textContent.includes('GRANT SELECT ON ALL MBEANS')")
		p.logIn("ops", "secret")
		p.wait(loggedIn + " && location.pathname === '/tables' && document.cookie === ''")
		p.point("document.querySelector('.role button')", true)
		p.wait(atForm + " && location.pathname === '/'")
	}
	p.logIn("ops", "secret")
	p.wait(loggedIn)
	s.apply(meta.DropRole{Name: "ops"})
	p.wait(atForm) // the next refresh finds that the session has ended
}

// farListener makes its connections seem to come from another host.
type farListener struct{ net.Listener }

func (l farListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return farConn{c}, nil
}

type farConn struct{ net.Conn }

func (farConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort("203.0.113.9:50000"))
}

// A browser on another host names the node, is sent to HTTPS, and must log in again when its session has expired.
func TestLoginFromAnotherHostExpires(t *testing.T) {
	browser := needBrowser(t)
	s := newSecured(t)
	address := s.listen(func(ln net.Listener) net.Listener { return farListener{ln} })
	p := openPage(t, browser, "about:blank", "--host-resolver-rules=MAP db1.test 127.0.0.1", "--no-proxy-server")
	p.must("Security.setIgnoreCertificateErrors", map[string]any{"ignore": true}, new(any))

	p.must("Page.navigate", map[string]any{"url": fmt.Sprintf("http://db1.test:%d/", address.Port())}, new(any))
	p.wait(atForm + " && location.protocol === 'https:'")
	p.logIn("ops", "secret")
	p.wait(loggedIn)
	p.point(link("Tables"), true)
	p.wait(loggedIn + " && location.pathname === '/tables'")

	s.mu.Lock()
	s.now = s.now.Add(12 * time.Hour)
	s.mu.Unlock()
	p.logIn("ops", "secret") // the next refresh shows the form
	p.wait(loggedIn + " && location.pathname === '/tables'")
}

func (s *secured) State() *meta.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state
}
