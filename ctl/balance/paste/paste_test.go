package paste

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/balance"
)

// TestPastes runs data-driven tests with the command "parse [rf=..] [cut=n]". The input is nodetool output, either
// inline or in the recorded files that the arguments "file" and "and" name. With cut, its last n lines are dropped.
func TestPastes(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var opt Options
			for _, arg := range d.CmdArgs {
				if arg.Key == "rf" {
					opt.RF = strings.Join(arg.Vals, ",")
				}
			}
			text, file := d.Input, ""
			if d.MaybeScanArgs(t, "file", &file) {
				text = read(t, file)
			}
			if d.MaybeScanArgs(t, "and", &file) {
				text += "\n" + read(t, file)
			}
			cut := 0
			if d.MaybeScanArgs(t, "cut", &cut) {
				lines := strings.Split(strings.TrimRight(text, "\n "), "\n")
				text = strings.Join(lines[:len(lines)-cut], "\n")
			}
			r, err := Parse(text, opt)
			if err != nil {
				return err.Error() + "\n"
			}
			return describe(r)
		})
	})
}

func read(t testing.TB, file string) string {
	data, err := os.ReadFile(filepath.Join("recorded", file))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// describe formats a ring for the expected output.
func describe(r *balance.Ring) string {
	var out strings.Builder
	fmt.Fprintln(&out, r.Partitioner)
	for _, n := range r.Nodes {
		load := "?"
		if n.Load != nil {
			load = n.Load.String()
		}
		var tokens []string
		for _, p := range n.Tokens {
			tokens = append(tokens, r.FormatToken(p))
		}
		fmt.Fprintf(&out, "%s %s/%s %s load %s host %q tokens %s\n", n.ID, n.DC, n.Rack, n.State, load, n.HostID,
			strings.Join(tokens, " "))
	}
	for _, k := range r.Keyspaces {
		fmt.Fprintf(&out, "keyspace %s: %s\n", k.Name, replication(k))
	}
	for _, n := range r.Notes {
		fmt.Fprintln(&out, "note:", n)
	}
	return out.String()
}

// TestTruncationIsDetected removes lines from the end of nodetool's output. Parse must then return either the same ring
// or an error that says what is missing, and never a ring that lacks a node or a token.
func TestTruncationIsDetected(t *testing.T) {
	const lone = `Datacenter: dc1
===============
Status=Up/Down
|/ State=Normal/Leaving/Joining/Moving
--  Address    Load       Owns  Host ID                               Token                  Rack
UN  127.0.8.2  66.52 KiB  ?     88020941-e5c1-465c-a878-397d390b8e4e  -2493066038925234683   r1
UN  127.0.8.3  46.89 KiB  ?     337cdc5f-7fbb-4f7f-a473-2b1af8c81c89  1300557925796755424    r1

Note: Non-system keyspaces don't have the same replication settings, effective ownership information is meaningless
`
	ring := read(t, "ring-5.0.txt")
	status := read(t, "status-5.0.txt")
	gossip := read(t, "gossipinfo-5.0.txt")
	for name, text := range map[string]string{
		"ring": ring, "ring of a keyspace": read(t, "ring-ks-5.0.txt"), "ring with ports": read(t, "ring-pp-5.0.txt"),
		"ring of vnodes": read(t, "ring-vnodes-5.0.txt"),
		"describering":   read(t, "describering-5.0.txt"), "status of single tokens": lone,
		"ring, status":     ring + status,
		"status, ring":     status + ring,
		"ring, gossipinfo": ring + gossip, "gossipinfo, ring": gossip + ring, "status, gossipinfo": status + gossip,
		"gossipinfo, status": gossip + status,
	} {
		whole, err := Parse(text, Options{})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		lines := strings.Split(text, "\n")
		for n := range lines {
			cut, err := Parse(strings.Join(lines[:n], "\n"), Options{})
			if err == nil && cut.Hash() != whole.Hash() {
				t.Errorf("%s without its last %d lines is read as another ring:\n%s", name, len(lines)-n, describe(cut))
			}
		}
	}
}

func TestLineEndsAndSpaces(t *testing.T) {
	text := read(t, "ring-ks-5.0.txt")
	want, err := Parse(text, Options{})
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range [][]string{{"\n", "\r\n"}, {"\n", "\r"}, {"\n", "\r\r\n"}, {" ", "\u00a0"}} {
		got, err := Parse(strings.NewReplacer(change...).Replace(text), Options{})
		if err != nil || describe(got) != describe(want) {
			t.Errorf("with %q the ring differs: %v", change[1], err)
		}
	}
}

// FuzzParse checks that Parse ends, and never panics or returns an invalid ring.
func FuzzParse(f *testing.F) {
	files, err := filepath.Glob("*/*.txt")
	if err != nil {
		f.Fatal(err)
	}
	for _, name := range files {
		data, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		for part := range strings.SplitSeq(string(data), "\n----") {
			f.Add(part, "")
			f.Add(part, "dc1=2")
		}
	}
	f.Fuzz(func(t *testing.T, text, rf string) {
		r, err := Parse(text, Options{RF: rf})
		if err != nil {
			return
		}
		if err := r.Check(); err != nil {
			t.Fatalf("Parse accepted a ring that fails Check: %v\n%s", err, text)
		}
		if slices.ContainsFunc(r.Nodes, func(n balance.Node) bool { return n.ID == "" }) {
			t.Fatalf("a node without a name\n%s", text)
		}
	})
}
