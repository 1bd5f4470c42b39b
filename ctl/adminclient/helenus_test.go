package adminclient

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// answering returns a client of a server that always sends the given response.
func answering(t *testing.T, code int, text string) *Client {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(code)
		_, _ = w.Write([]byte(text))
	}))
	t.Cleanup(s.Close)
	return New(strings.TrimPrefix(s.URL, "http://"))
}

func TestErrors(t *testing.T) {
	refusing := answering(t, 404, `{"error": {"kind": "not_found", "message": "no keyspace x"}}`)
	_, err := operation.Status.Ask(t.Context(), refusing, report.KeyspaceRequest{Keyspace: "x"})
	if report.KindOf(err) != report.NotFound || err.Error() != "no keyspace x" {
		t.Errorf("a refusal: %v", err)
	}
	endless := answering(t, 200, strings.Repeat(" ", 100))
	endless.bytesMax = 99
	for name, c := range map[string]*Client{
		"another server":    answering(t, 404, "<html>\nnothing here"),
		"a broken answer":   answering(t, 200, "{"),
		"a redirection":     answering(t, 302, ""),
		"an empty refusal":  answering(t, 500, "{}"),
		"an endless answer": endless,
	} {
		_, err := operation.Info.Ask(t.Context(), c, report.Empty{})
		var told *report.Error
		if err == nil || errors.As(err, &told) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// A command that polls a restarting node can miss its socket by a moment, and reach its port.
func TestSocketIsTriedAgainAfterPortAsksForLogin(t *testing.T) {
	port := answering(t, 401, `{"error": {"kind": "`+string(report.Unauthenticated)+`", "message": "log in"}}`)
	socket := answering(t, 200, "{}")
	for _, prefersSocket := range []bool{true, false} {
		next := port
		dial := func(ctx context.Context, _ string) (net.Conn, error) {
			defer func() { next = socket }()
			return DialPort(ctx, next.address)
		}
		c := port.With(Options{Dial: dial, PrefersSocket: prefersSocket})
		if _, err := operation.Info.Ask(t.Context(), c, report.Empty{}); (err == nil) != prefersSocket {
			t.Errorf("prefers the socket: %t, error: %v", prefersSocket, err)
		}
	}
}

func TestUnreachable(t *testing.T) {
	const address = "127.0.0.1:0" // where nobody can listen
	_, err := operation.Version.Ask(t.Context(), New(address), report.Empty{})
	var unreachable *operation.Unreachable
	if !errors.As(err, &unreachable) || unreachable.Address != address {
		t.Errorf("error %v", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := operation.Version.Ask(ctx, New(address), report.Empty{}); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
}

// A local user who listens on the admin port of a stopped node gets no CA key, and cannot supply a CA.
func TestConfidentialOperationsAvoidPlaintext(t *testing.T) {
	impostor := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the impostor has received %s", r.URL)
	}))
	defer impostor.Close()
	c := New(impostor.Listener.Addr().String())
	_, rotate := operation.Verified(operation.RotateCA).Ask(t.Context(), c, report.RotateCARequest{Authority: "key"})
	_, export := operation.Verified(operation.Certificates).Ask(t.Context(), c, report.Empty{})
	if !errors.Is(rotate, errUnverified) || !errors.Is(export, errUnverified) {
		t.Errorf("rotate: %v; export: %v", rotate, export)
	}
}

// TestOperationOfLaterRelease checks the kind of error by which commands know to do without an operation.
func TestOperationOfLaterRelease(t *testing.T) {
	old := answering(t, 404,
		`{"error": {"kind": "not_found", "message": "no operation GET /v1/balance/load; see /openapi.json"}}`)
	_, err := operation.BalanceLoad.Ask(t.Context(), old, report.RingLoadRequest{})
	if report.KindOf(err) != report.Unsupported || !strings.Contains(err.Error(), "upgrade") {
		t.Errorf("%s: %v", report.KindOf(err), err)
	}
}
