package cqlshell

import (
	"slices"
	"testing"
)

// TestHistoryHasNoPasswords covers the line with the keyword and the rest of its statement.
func TestHistoryHasNoPasswords(t *testing.T) {
	var kept []string
	typed := &Terminal{}
	for _, line := range []string{"SELECT 1;", "CREATE ROLE ann WITH password =", "  'secret'", "  AND LOGIN = true;",
		"login ann 'secret'", "SELECT 2;"} {
		if !typed.hides(line) {
			kept = append(kept, line)
		}
	}
	if want := []string{"SELECT 1;", "SELECT 2;"}; !slices.Equal(kept, want) {
		t.Errorf("%q are kept", kept)
	}
}
