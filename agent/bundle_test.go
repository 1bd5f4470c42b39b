package agent

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helenus/agent/job"
	"helenus/agent/security/auth"
	"helenus/ctl"
	"helenus/internal/adminapi/operation"
	"helenus/internal/assert"
	"helenus/internal/test/testagent"
	"helenus/internal/test/testlog"
	"helenus/internal/vfs/vfstest"
)

// TestBundleHasNoSecrets plants secrets and row data in every way by which they reach a node's settings, log, events
// and jobs. It then searches a bundle that was collected with the highest access level.
func TestBundleHasNoSecrets(t *testing.T) {
	_, _, pem := issue(t, &x509.Certificate{}, nil, nil)
	var log testlog.Buffer
	disk := vfstest.NewMem()
	r := startLogging(t, disk, slog.New(slog.NewTextHandler(&log, nil)), "authenticator=PasswordAuthenticator",
		"slow_query_log_timeout=1ns", "partition_size_warn_threshold=1KiB", "materialized_views_enabled=true",
		fmt.Sprintf("client_encryption_options={enabled: true, optional: true, keystore_password: planted1, "+
			"truststore_password: planted2, ssl_context_factory: {class_name: PEMBasedSslContextFactory, "+
			"parameters: {private_key: %q}}}", pem),
		"server_encryption_options={outbound_keystore_password: planted3}")
	const hash = "$2a$04$UKc.iWI7ucozCssU/XSMg..JWWDo5GUAs84FyISpjo/S33DfmYK9y"
	const token = "helenus1-00112233445566778899aabbccddeeff-0123456789abcdef"
	r.cql("CREATE ROLE a WITH PASSWORD = 'planted4'", "CREATE ROLE b WITH HASHED PASSWORD = '"+hash+"'", keyspaceKS,
		"CREATE TABLE ks.t (k text PRIMARY KEY, v text, n int)",
		"INSERT INTO ks.t (k, v) VALUES ('planted5', '"+strings.Repeat("planted6", 500)+"')",
		"SELECT * FROM ks.t WHERE k = 'planted5'")
	_, invalid := r.Query(t.Context(), "INSERT INTO ks.t (k, n) VALUES ('a', 'planted7')")
	r.ask("/flush", "{}")
	r.ask("/join-tokens/revoke", `{"id": "`+token+`"}`)
	r.ask("/certificates/rotate-ca", `{"authority": "planted8"}`)
	r.ask("/sstables?keyspace=ks&table=t&key=planted5", "")
	failed := make(chan struct{})
	if _, err := r.data.jobs.Start("verifyview", "ks.v", func(context.Context, *job.Progress) error {
		defer close(failed)
		return fmt.Errorf("a row differs, the first has key %#x", "planted9")
	}); err != nil {
		t.Fatal(err)
	}
	<-failed
	r.resources.Panics.Report(assert.Caught("planted10"))
	r.resources.Env.Log.Error("a careless line", "error", fmt.Errorf("%s %s: %w", token, hash, invalid), "pem", pem)
	testagent.Eventually(t, "the log of the planted data", func() string {
		for _, want := range []string{"key=planted5", "planted7", hex.EncodeToString([]byte("planted9")), "planted10"} {
			if !strings.Contains(log.String(), want) {
				return want
			}
		}
		return ""
	})

	file := filepath.Join(t.TempDir(), "bundle")
	var out bytes.Buffer
	table := r.admin.API.Table()
	if code := ctl.Run(t.Context(), ctl.Env{Args: []string{"bundle", file, "--duration", "1s"}, Out: &out, Err: &out,
		Dial: func(string) operation.Node { return table }}); code != 0 {
		t.Fatalf("exit code %d: %s", code, &out)
	}
	all := unpack(t, file)
	for _, want := range []string{"Guardrail partition_size", "a careless line", "a row differs", "panic in a request",
		"keystore_password", "inuse_space", "data_disk_free", "findings"} {
		if !strings.Contains(all, want) {
			t.Errorf("the bundle lacks %q", want)
		}
	}
	for _, secret := range []string{"planted", hex.EncodeToString([]byte("planted")),
		base64.RawStdEncoding.EncodeToString([]byte("plante")), hash[7:], token[9:30], strings.Split(pem, "\n")[2],
		firstPassword(t, disk), r.State().Roles.Find(auth.InitialSuperuser).Hash} {
		if at := strings.Index(all, secret); at >= 0 {
			t.Errorf("the bundle has %q: %s", secret, all[max(at-200, 0):at+len(secret)])
		}
	}
}

// unpack returns the contents of all files in a bundle, with the profiles decompressed.
func unpack(t *testing.T, file string) string {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(file)
	must(err)
	outer, err := gzip.NewReader(bytes.NewReader(data))
	must(err)
	var all strings.Builder
	for archive := tar.NewReader(outer); ; {
		h, err := archive.Next()
		if errors.Is(err, io.EOF) {
			return all.String()
		}
		must(err)
		var content io.Reader = archive
		if strings.HasSuffix(h.Name, ".pprof") {
			content, err = gzip.NewReader(archive)
			must(err)
		}
		_, err = io.Copy(&all, content)
		must(err)
	}
}
