package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"helenus/agent/config"
)

func TestRejoinKeepsConfiguredFiles(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	target, link := filepath.Join(dir, "target.yaml"), filepath.Join(dir, "helenus.yaml")
	text := "client_encryption_options: {keystore: /data/client.pem}\n" +
		"server_encryption_options: {keystore: node.pem, truststore: /data/conf/trusted.pem}\n"
	if err := os.WriteFile(target, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(target, link); err != nil {
		t.Fatal(err)
	}
	loaded, err := load(link, overrides{})
	if err != nil {
		t.Fatal(err)
	}

	kept := configuredPaths(link, loaded)
	for _, want := range []string{target, link, "/data/client.pem", dir + "/node.pem", "/data/conf/trusted.pem"} {
		if !slices.Contains(kept, want) {
			t.Errorf("%s is not kept", want)
		}
	}
}

func TestRecoverRejectsAmbiguousFlags(t *testing.T) {
	for line, want := range map[string]string{
		"--yes":                "need an action",
		"--lost /data":         "need an action",
		"--rejoin --keep-data": "choose one",
		"--rejoin yes":         "unexpected argument",
	} {
		if _, err := setUp(t, strings.Fields("recover "+line)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

// The node could not read a key that root has written for it, as in the join that follows a rejoin.
func TestSetupActsAsOwnerOfDirectories(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	const owner = 65534
	dir := t.TempDir()
	data := filepath.Join(dir, "data")
	if err := errors.Join(os.Chmod(filepath.Dir(dir), 0o755), os.Chmod(dir, 0o755), os.Mkdir(data, 0o755),
		os.Chown(data, owner, owner)); err != nil {
		t.Fatal(err)
	}

	s := &setup{file: filepath.Join(dir, "helenus.yaml")}
	c := &config.Config{DataDirectories: []string{data}, CommitLogDirectory: data + "/log"}
	c.HintsDirectory = data + "/hints"
	err := s.prepare(c, func(node) error {
		if got := os.Geteuid(); got != owner {
			t.Errorf("the key is written as user %d, want %d", got, owner)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
