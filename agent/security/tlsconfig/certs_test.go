package tlsconfig

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"helenus/agent/config"
	"helenus/internal/pki"
)

func TestReloadKeepsLastGoodCertificate(t *testing.T) {
	file := keystore(t, time.Hour)
	var cfg config.Config
	cfg.ClientTLS.Enabled = true
	cfg.ClientTLS.KeyFile = "good.pem"
	cfg.ClientTLS.ClientAuth = "false"
	cfg.NodeTLS.Internode = config.EncryptNone
	set, err := Load(&cfg, func(string) ([]byte, error) { return []byte(file), nil }, nil,
		slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	first := set.Client.Config()
	if err := set.Reload(); err != nil || set.Client.Config() == first {
		t.Errorf("an operator's reload: %v", err)
	}
	first = set.Client.Config()
	for _, step := range []struct {
		text string
		same bool
	}{{keystore(t, time.Hour), false}, {"broken", true}, {keystore(t, -time.Minute), true}} {
		file = step.text
		if set.Client.Config() != first {
			t.Error("the files were read again at once")
		}
		set.Client.built = time.Time{} // long ago
		next := set.Client.Config()
		if (next == first) != step.same {
			t.Errorf("after %.20q: same certificate %v, want %v", step.text, next == first, step.same)
		}
		first = next
	}
	if err := set.Reload(); err == nil || !strings.Contains(err.Error(), "the current one stays in use") {
		t.Errorf("an operator's reload of an expired certificate: %v", err)
	}
}

// keystore returns a PEM file with a key, its certificate and the CA's certificate.
func keystore(t *testing.T, remaining time.Duration) string {
	t.Helper()
	authority, err := pki.New("test", time.Now().Add(-time.Hour), time.Now().Add(remaining))
	if err != nil {
		t.Fatal(err)
	}
	store, err := authority.Issue("node", "node")
	if err != nil {
		t.Fatal(err)
	}
	return string(store) + string(authority.Trusted())
}
