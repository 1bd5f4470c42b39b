package alarm

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestWebhookUsesProxy(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	proxy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.RequestURI != server.URL+"/hook" {
			t.Errorf("the proxy was asked for %s", r.RequestURI)
		}
	}))
	defer proxy.Close()

	w := &Webhook{
		ReadFile: func(string) ([]byte, error) { return []byte(server.URL + "/hook"), nil },
		Dial: func(ctx context.Context, to string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", to)
		},
		Proxy: func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) },
	}
	if err := w.post(t.Context(), "text"); err != nil {
		t.Error(err)
	}
}
