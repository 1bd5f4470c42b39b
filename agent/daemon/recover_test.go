package daemon

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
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
	for _, args := range [][]string{{"--yes"}, {"--lost", "/data"}, {"--rejoin", "--keep-data"}, {"--rejoin", "yes"}} {
		if _, err := parseRecoverFlags(args); err == nil {
			t.Errorf("%v is accepted", args)
		}
	}
}
