package lab

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// TestStallTimer checks that the wait continues exactly as long as data keeps arriving.
func TestStallTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, p := newStallTimer(t.Context(), time.Minute)
		defer p.cancel()
		for _, bytes := range []int64{10, 20, 35, 0} {
			time.Sleep(50 * time.Second)
			p.observe(bytes)
		}
		if ctx.Err() != nil {
			t.Error("timed out while data was arriving")
		}
		time.Sleep(50 * time.Second)
		p.observe(0)
		time.Sleep(11 * time.Second)
		synctest.Wait()
		if ctx.Err() == nil {
			t.Error("waits for ever")
		}
	})
}

func TestProbeAcceptsPortThatRequiresTLS(t *testing.T) {
	secure, plain := httptest.NewTLSServer(http.NotFoundHandler()), httptest.NewServer(http.NotFoundHandler())
	defer secure.Close()
	defer plain.Close()

	if err := probeCQL(t.Context(), secure.Listener.Addr().String()); err != nil {
		t.Errorf("a port with TLS: %v", err)
	}
	if err := probeCQL(t.Context(), plain.Listener.Addr().String()); err == nil {
		t.Error("a port with neither CQL nor TLS was accepted")
	}
}
