package ring

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/test/peer"
	"helenus/internal/test/testenv"
	"helenus/internal/token"
)

const placementFile = "testdata/placement.txt"

// TestPlacementMatchesRecording compares replicas, in order, with those that a
// Cassandra gave for the same rings, keyspaces and keys.
func TestPlacementMatchesRecording(t *testing.T) {
	data, err := os.ReadFile(placementFile)
	if err != nil {
		t.Fatal(err)
	}
	if n := comparePlacements(t, string(data)); n < 1000 {
		t.Errorf("%d keys compared", n)
	}
}

// TestPlacementAgainstCassandra compares random rings with a real Cassandra. HELENUS_SEED selects other rings.
func TestPlacementAgainstCassandra(t *testing.T) {
	c := peer.Offline(t)
	seed, rings := testenv.Seed(5), 150
	if testenv.Rewrite() {
		rings = 30
	}
	answers := c.Java(t, "testdata/Placement.java", randomPlacements(rand.New(rand.NewPCG(seed, 0)), rings))
	n := comparePlacements(t, answers)
	t.Logf("%d keys compared", n)
	if want := rings * keyspacesPerRing * keysPerKeyspace; n != want {
		t.Errorf("want %d", want)
	}
	if testenv.Rewrite() {
		if err := os.WriteFile(placementFile, []byte(answers), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// The number of cases that are checked on each ring.
const (
	keyspacesPerRing = 5
	keysPerKeyspace  = 8
)

// randomPlacements generates the input of Placement.java: rings of 1 to 40 nodes with 1 to 16 tokens each, in 1 to 3
// datacenters of 1 to 5 racks.
func randomPlacements(rnd *rand.Rand, rings int) string {
	var b strings.Builder
	number := func() int64 { return int64(rnd.Uint64()) }
	for range rings {
		b.WriteString("ring\n")
		dcs := 1 + rnd.IntN(3)
		racks := 1 + rnd.IntN(5)
		tokens := 1 + rnd.IntN(16)
		for i := range 1 + rnd.IntN(40) {
			fmt.Fprintf(&b, "node %d dc%d r%d", i+1, 1+rnd.IntN(dcs), 1+rnd.IntN(racks))
			for range max(1, tokens-rnd.IntN(2)) {
				fmt.Fprintf(&b, " %d", number())
			}
			b.WriteString("\n")
		}
		for k := range keyspacesPerRing {
			if k == 0 {
				fmt.Fprintf(&b, "keyspace SimpleStrategy replication_factor=%d\n", 1+rnd.IntN(6))
			} else {
				b.WriteString("keyspace NetworkTopologyStrategy")
				for dc := range 4 { // dc4 is nowhere
					if dc == 0 || rnd.IntN(3) > 0 {
						fmt.Fprintf(&b, " dc%d=%d", dc+1, rnd.IntN(6))
					}
				}
				b.WriteString("\n")
			}
			for range keysPerKeyspace {
				key := make([]byte, 1+rnd.IntN(20))
				for i := range key {
					key[i] = byte(rnd.Uint32())
				}
				fmt.Fprintf(&b, "key %x\n", key)
			}
		}
	}
	return b.String()
}

// comparePlacements checks every line "key HEX TOKEN: REPLICAS" in the output of Placement.java against our own result,
// and returns the number of lines.
func comparePlacements(t *testing.T, answers string) (compared int) {
	t.Helper()
	var nodes []Node
	var placement *Placement
	keyspace := ""
	p := token.Murmur3Partitioner{}
	for i, line := range strings.Split(strings.TrimSpace(answers), "\n") {
		f := strings.Fields(line)
		switch f[0] {
		case "ring":
			nodes = nil
		case "node":
			id, err := strconv.Atoi(f[1])
			if err != nil {
				t.Fatal(err)
			}
			n := Node{HostID: helenus.HostID{byte(id)}, Datacenter: helenus.Datacenter(f[2]), Rack: helenus.Rack(f[3])}
			for _, text := range f[4:] {
				tok, err := p.Parse(text)
				if err != nil {
					t.Fatal(err)
				}
				n.Tokens = append(n.Tokens, tok)
			}
			nodes = append(nodes, n)
		case "keyspace":
			options := map[string]string{}
			for _, o := range f[2:] {
				k, v, _ := strings.Cut(o, "=")
				options[k] = v
			}
			keyspace, placement = line, NewPlacement(mustStrategy(t, f[1], options), NewTopology(nodes))
		case "key":
			key, err := hex.DecodeString(f[1])
			if err != nil {
				t.Fatal(err)
			}
			tok := p.Token(key)
			got := fmt.Sprintf("%s: %s", p.Format(tok), ids(placement.Replicas(tok)))
			if want := strings.Join(f[2:], " "); strings.TrimSpace(got) != want {
				t.Errorf("line %d: %s, key %s: %s, Cassandra %s", i+1, keyspace, f[1], got, want)
			}
			compared++
		default:
			t.Fatalf("line %d: %q", i+1, line)
		}
	}
	return compared
}
