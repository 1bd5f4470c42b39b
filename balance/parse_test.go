package balance

import (
	"strings"
	"testing"
)

// TestParseRejectsAmbiguousInput checks that input that could be misread gives an error with its location.
func TestParseRejectsAmbiguousInput(t *testing.T) {
	for _, c := range []struct{ ring, want string }{
		{`{"partitioner":"ByteOrderedPartitioner","circumference":"170141183460469231731687303715884105728","nodes":[{"id":"a","tokens":["00"]},{"id":"b","tokens":["01"]}]}`,
			"omit min and circumference"},
		{`{"partitioner":"ByteOrderedPartitioner","min":5,"circumference":"1329227995784915872903807060280344576","nodes":[{"id":"a","tokens":["00"]}]}`,
			"omit min and circumference"},
		{`{"circumference":300,"nodes":[{"id":"a","tokens":[0],"disk_free":"5"}]}`, `unknown field "disk_free"`},
		{`{"circumference":300,"nodes":[{"id":"a","dc":"x","tokens":[0]}],"keyspaces":[{"name":"k","strategy":"NetworkTopologyStrategy","rf":3,"dcs":{"x":1}}]}`,
			"keyspace k: NetworkTopologyStrategy takes either rf (one factor for all datacenters) or dcs, not both"},
	} {
		if _, err := Parse([]byte(c.ring)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, not %q", c.ring, err, c.want)
		}
	}
}

// TestLongTokens checks that plans keep the full 16-byte tokens that Cassandra generates for ByteOrderedPartitioner.
func TestLongTokens(t *testing.T) {
	const tokens = "0123456789abcdef0123456789abcdef 2f23456789abcdef0123456789abcd01 8000000000000000000000000000000f"
	all := strings.Fields(tokens)
	r, err := Parse(
		[]byte(
			`{"partitioner":"ByteOrderedPartitioner","keyspaces":[{"name":"k","strategy":"SimpleStrategy","rf":1}],"nodes":[` +
				`{"id":"a","tokens":["` + all[0] + `"]},{"id":"b","tokens":["` + all[1] + `"]},{"id":"c","tokens":["` +
				all[2] +
				`"]}]}`,
		))
	if err != nil {
		t.Fatal(err)
	}
	for i, n := range r.Nodes {
		if got := r.FormatToken(n.Tokens[0]); got != all[i] {
			t.Errorf("token of %s: %s, not %s", n.ID, got, all[i])
		}
	}
	if _, err := r.ParseToken(all[0][:30] + "00"); err == nil ||
		!strings.Contains(err.Error(), "the same in their first 15 bytes") {
		t.Errorf("a token that differs in its last byte: %v", err)
	}
}

// The JSON library limits the depth, so a small file cannot exhaust the stack.
func TestDeeplyNestedJSON(t *testing.T) {
	text := []byte(`{"nodes": ` + strings.Repeat("[", 1_000_000))
	_, ringErr := Parse(text)
	_, planErr := ParsePlan(text)
	for _, err := range []error{ringErr, planErr} {
		if err == nil || !strings.Contains(err.Error(), "exceeded max depth") {
			t.Errorf("got %v, want an error about the depth", err)
		}
	}
}
