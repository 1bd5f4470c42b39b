package agent

import "testing"

// The schemas of older Cassandra releases are accepted, with a warning for each option that is translated or ignored.
func TestLegacySchemas(t *testing.T) {
	runDataDriven(t, "testdata/legacy_schema.txt", "authenticator=PasswordAuthenticator")
}
