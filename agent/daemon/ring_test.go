package daemon

import (
	"errors"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"helenus"
	"helenus/agent/backup/inventory"
	"helenus/internal/meta"
	"helenus/internal/ring"
	"helenus/internal/token"
)

// ringWithRack returns a ring of one node, and a second one that owns no tokens yet.
func ringWithRack(rack helenus.Rack) *meta.State {
	return &meta.State{Partitioner: token.Murmur3Partitioner{}, Topology: ring.NewTopology([]ring.Node{
		{Endpoint: netip.MustParseAddrPort("10.0.0.1:7000"), Datacenter: "east", Rack: rack,
			Tokens: []token.Token{token.FromInt64(-5), token.FromInt64(700)}},
		{HostID: helenus.HostID{1}},
	})}
}

func TestInitAcceptsRing(t *testing.T) {
	text, err := inventory.Format(ringWithRack("b"), false)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	file := filepath.Join(dir, "helenus.yaml")
	flags := strings.Fields(strings.TrimPrefix(text, "\n# 10.0.0.1\n"))
	out, err := setUp(t, append([]string{"init", "--data", dir, file}, flags...)...)
	if err != nil || !strings.Contains(out, "datacenter east, rack b") {
		t.Fatalf("init %s: %v\n%s", flags, err, out)
	}

	loaded, err := load(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	c := loaded.Config
	if !slices.Equal(c.InitialToken, []string{"-5", "700"}) || c.Partitioner != "Murmur3Partitioner" {
		t.Errorf("the node has the tokens %q of %s", c.InitialToken, c.Partitioner)
	}
}

func TestRingAsInventory(t *testing.T) {
	const want = `helenus:
  hosts:
    "10.0.0.1":
      helenus_datacenter: "east"
      helenus_rack: "rack 1"
      helenus_partitioner: org.apache.cassandra.dht.Murmur3Partitioner
      helenus_tokens: "-5,700"
`
	if got, err := inventory.Format(ringWithRack("rack 1"), true); err != nil || got != want {
		t.Errorf("got %v and\n%s", err, got)
	}
}

func TestRingRefusesHostileNames(t *testing.T) {
	for _, rack := range []helenus.Rack{"{{ lookup('pipe', 'id') }}", "$(id)", "a\n", "\x1b[2J"} {
		got, err := inventory.Format(ringWithRack(rack), true)
		if err == nil || strings.ContainsAny(err.Error(), "\n\x1b") {
			t.Errorf("rack %q: got %q and %q", rack, got, err)
		}
	}
}

func TestRingFlags(t *testing.T) {
	var q ringRequest
	f := pflag.NewFlagSet("ring", pflag.ContinueOnError)
	q.addFlags(f)
	err := f.Parse(strings.Fields("--ansible s3://backups/shop --to 1970-01-01T00:01:00Z --history 2"))
	err = errors.Join(err, q.parse(f.Args()))
	if err != nil || !q.Ansible || q.Query.Time != 60 || q.History != 2 {
		t.Errorf("got %+v and %v", q, err)
	}

	_, err = setUp(t, "ring", "file://"+t.TempDir(), "--key", "AGE-SECRET-KEY-1")
	if err == nil || strings.Contains(err.Error(), "SECRET") {
		t.Errorf("a key in place of its file: %v", err)
	}
}
