package auth

import (
	"bytes"
	"crypto/x509"
	"net/url"
	"strings"
	"testing"
	"time"

	"helenus/internal/meta"
)

// certificate returns a certificate that is valid for some days and has the given URIs.
func certificate(t *testing.T, days int, uris ...string) *x509.Certificate {
	c := &x509.Certificate{NotAfter: time.Time{}.AddDate(0, 0, days)}
	for _, text := range uris {
		uri, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		c.URIs = append(c.URIs, uri)
	}
	return c
}

func TestLoginCertificate(t *testing.T) {
	n := newNode(t, 1, role(t, "ann"), meta.CreateRole{Name: "locked"},
		meta.AddIdentity{Identity: "spiffe://shop/ann", Role: "ann"},
		meta.AddIdentity{Identity: "https://shop/ann", Role: "ann"},
		meta.AddIdentity{Identity: "spiffe://shop/locked", Role: "locked"})
	n.opts.CertificateValidityMax = 48 * time.Hour
	for want, cert := range map[string]*x509.Certificate{
		"ann as spiffe://shop/ann":           certificate(t, 2, "https://shop/x", "spiffe://shop/ann"),
		"No certificate present":             nil,
		"Unable to extract client identity":  certificate(t, 1, "https://shop/ann"),
		"'spiffe://shop/bob' not authorized": certificate(t, 1, "spiffe://shop/bob", "spiffe://shop/ann"),
		"locked is not permitted to log in":  certificate(t, 1, "spiffe://shop/locked"),
		"max_certificate_validity_period":    certificate(t, 3, "spiffe://shop/ann"),
	} {
		p, err := n.LoginCertificate(cert)
		got := p.User + " as " + p.Identity
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// Each mode asks for a certificate or a password as its class in Cassandra does.
func TestWantsCertificate(t *testing.T) {
	for mode, want := range map[Mode][2]bool{
		Passwords: {false, false}, Certificates: {true, true}, CertificatesOrPasswords: {false, true},
	} {
		g := &Guard{opts: Options{Mode: mode}}
		if got := [2]bool{g.WantsCertificate(nil), g.WantsCertificate(certificate(t, 1))}; got != want {
			t.Errorf("mode %d, without and with a certificate: %v", mode, got)
		}
	}
}

// A login stays invalid when what it depended on is restored, although nobody checked it in between.
func TestLoginValidity(t *testing.T) {
	yes := true
	no := false
	hash := "new"
	add := meta.AddIdentity{Identity: "spiffe://shop/ann", Role: "ann"}
	for _, c := range []struct {
		changes               []meta.Change
		password, certificate bool // whether these logins stay valid
	}{
		{[]meta.Change{meta.AlterRole{Name: "ann", Hash: &hash, Login: &yes, Superuser: &yes}}, true, true},
		{[]meta.Change{meta.DropRole{Name: "ann"}}, false, false},
		{[]meta.Change{meta.DropRole{Name: "ann"}, role(t, "ann"), add}, false, false},
		{[]meta.Change{meta.AlterRole{Name: "ann", Login: &no}, meta.AlterRole{Name: "ann", Login: &yes}}, false,
			false},
		{[]meta.Change{meta.DropIdentity{Identity: add.Identity}}, true, false},
		{[]meta.Change{meta.DropIdentity{Identity: add.Identity}, add}, true, false},
	} {
		n := newNode(t, 1, role(t, "ann"), add)
		byPassword, err1 := n.LoginPassword(t.Context(), here, "ann", "of ann")
		byCertificate, err2 := n.LoginCertificate(certificate(t, 1, add.Identity))
		if err1 != nil || err2 != nil {
			t.Fatal(err1, err2)
		}
		for _, change := range c.changes {
			n.apply(t, change)
		}
		for p, want := range map[Principal]bool{byPassword: c.password, byCertificate: c.certificate} {
			if err := n.Check(n.State().Roles, p, here); n.Valid(p) != want || (err == nil) != want {
				t.Errorf("%+v after %+v: valid %t, %v", p, c.changes, n.Valid(p), err)
			}
		}
	}
}

func TestSealedPagingState(t *testing.T) {
	n, table := newNode(t, 1), [16]byte{1}
	if _, err := n.SealPagingState(nil, []byte("x"), table); err == nil {
		t.Error("sealed without a key")
	}
	n.EnsurePagingKey(t.Context(), SuperuserOptions{Metadata: commitFunc(n.commit)})
	lengths := map[int]bool{}
	for size := range 2 * sealedBlockBytes {
		state := bytes.Repeat([]byte{byte(size % 3)}, size) // also ends in bytes that look like padding
		sealed, err := n.SealPagingState(nil, state, table)
		if err != nil {
			t.Fatal(err)
		}
		lengths[len(sealed)] = true
		if got, err := n.OpenPagingState(sealed, table); err != nil || !bytes.Equal(got, state) {
			t.Fatalf("%x became %x, %v", state, got, err)
		}
		other, _ := n.OpenPagingState(sealed, [16]byte{2})
		short, _ := n.OpenPagingState(sealed[:size%len(sealed)], table)
		sealed[size%len(sealed)] ^= 1
		if changed, _ := n.OpenPagingState(sealed, table); other != nil || short != nil || changed != nil {
			t.Fatalf("opened for another table: %x, truncated: %x, changed: %x", other, short, changed)
		}
	}
	if len(lengths) != 2 {
		t.Errorf("the length reveals that of the state: %v", lengths)
	}
}
