package security

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"helenus"
	"helenus/agent/config"
	"helenus/agent/platform"
	"helenus/agent/security/ca"
	"helenus/internal/vfs"
)

// The certificate follows the names of the host, and keeps them while the name server is down.
func TestCertificateHasHostNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type lookup struct {
			names []string
			err   error
		}
		lookups := make(chan lookup, 1)
		loaded, err := config.Load(config.Sources{Flags: map[string]string{
			"data_file_directories": t.TempDir(), "listen_address": "10.0.0.1", "certificate_names": "db.example.com"}})
		if err != nil {
			t.Fatal(err)
		}
		r := &platform.Resources{Config: loaded.Config}
		r.Config.Certificates = config.CertificatesManaged
		r.Env = platform.Env{FS: vfs.NewReal(), Now: time.Now, Log: slog.New(slog.DiscardHandler),
			HostNames: func(_ context.Context, addresses []netip.Addr) ([]string, error) {
				if !slices.Contains(addresses, netip.MustParseAddr("10.0.0.1")) {
					t.Errorf("looking up the names of %v", addresses)
				}
				next := <-lookups
				return next.names, next.err
			}}
		if err := ca.Found(ca.Store{FS: r.FS, DataDir: r.DataDir()}, helenus.HostID{1}, nil, time.Now()); err != nil {
			t.Fatal(err)
		}

		lookups <- lookup{names: []string{"DB1", "db1.example.com.", "*.example.com", "a b", "", "a..b", "10.9.9.9"}}
		c, err := LoadCredentials(r, netip.Addr{})
		if err != nil {
			t.Fatal(err)
		}
		expect := func(want ...string) {
			t.Helper()
			synctest.Wait()
			certificate, err := c.Identity.Certificate()
			if err != nil {
				t.Fatal(err)
			}
			want = append(want, "db.example.com", "localhost")
			slices.Sort(want)
			if !slices.Equal(certificate.Leaf.DNSNames, want) || len(certificate.Leaf.IPAddresses) != 3 {
				t.Errorf("got %q and %v, want %q", certificate.Leaf.DNSNames, certificate.Leaf.IPAddresses, want)
			}
		}
		expect("db1", "db1.example.com")

		go func() { _ = c.FollowHostNames(t.Context()) }() // it never fails
		lookups <- lookup{[]string{"db1"}, errors.New("the name server is down")}
		time.Sleep(hostNamesRefresh)
		expect("db1", "db1.example.com")

		lookups <- lookup{names: []string{"db1", "db1.example.org."}}
		time.Sleep(hostNamesRefresh)
		expect("db1", "db1.example.org")
	})
}
