package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"helenus/agent/security/auth"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
	"helenus/internal/metrics"
)

// FuzzUnauthenticatedRequest sends arbitrary requests to a node on which no role exists. None may reach an operation or
// a page, or start a session.
func FuzzUnauthenticatedRequest(f *testing.F) {
	for _, seed := range []string{
		"GET /v1/status HTTP/1.1\r\nHost: localhost\r\nHelenus-Member: a\r\n\r\n",
		"POST /v1/drain HTTP/1.1\r\nHost: [::1]:1\r\nAuthorization: Basic YTpi\r\n\r\n",
		"GET /healthz/../v1/status HTTP/1.1\r\nHost: evil\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: localhost:1\r\nCookie: helenus-session-1=\r\n\r\n",
		"POST /login HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\nContent-Length: 21\r\n" +
			"Content-Type: application/x-www-form-urlencoded\r\n\r\nusername=a&password=b",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(text)))
		if err != nil {
			return
		}
		state := meta.New(nil)
		s, err := New(Options{
			Registry: metrics.New(), Log: slog.New(slog.DiscardHandler), Now: time.Now, Rand: func([]byte) {},
			Auth: auth.New(auth.Options{States: fixedState{state}, Rand: func([]byte) {},
				Work: func(func()) {}}), // no hash is computed, and no password matches
			Pages: map[string]http.Handler{"/{$}": http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				t.Error("a page was shown")
			})},
			LoginForm: func(w http.ResponseWriter, status int, _, _, _ string) { w.WriteHeader(status) },
		}, operation.Handlers{operation.Drain.By(func(context.Context, report.Empty) (report.Empty, error) {
			t.Error("an operation ran")
			return report.Empty{}, nil
		}), table()[1]})
		if err != nil {
			t.Fatal(err)
		}
		r.RemoteAddr = "127.0.0.1:1"
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		if (w.Code/100 == 2 && r.URL.Path != healthPath) || len(s.sessions.all) > 0 {
			t.Errorf("unauthenticated request returned %d %s, want no session, and no success except for the health "+
				"check", w.Code, w.Body)
		}
	})
}

// FuzzOwnPath checks that the login never redirects to another site.
func FuzzOwnPath(f *testing.F) {
	for _, seed := range []string{"/tables?span=12h", "//evil", `/\evil`, "/\t/evil", "https://evil", "", "/%zz"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, target string) {
		// Browsers drop tabs and line breaks, and read a backslash as a slash.
		seen := strings.NewReplacer("\t", "", "\n", "", "\r", "", `\`, "/").Replace(ownPath(target))
		if u, err := url.Parse(seen); !strings.HasPrefix(seen, "/") || (err == nil && u.Host != "") {
			t.Errorf("%q leads to %q", target, seen)
		}
	})
}

type fixedState struct{ state *meta.State }

func (f fixedState) State() *meta.State { return f.state }
