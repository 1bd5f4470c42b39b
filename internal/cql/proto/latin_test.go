package proto

import "testing"

// TestLatinNames: Cassandra sends names of types that are not ASCII in Latin-1.
func TestLatinNames(t *testing.T) {
	r := reader{b: []byte("\x00\x02\xfcb"), lenientUTF8: true}
	if got := r.string(); got != "\xfcb" || r.err != nil {
		t.Errorf("lenient string = %q, %v, want %q", got, r.err, "\xfcb")
	}
}
