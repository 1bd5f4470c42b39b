package balance

import "testing"

// TestParseEverywhereStrategy checks that such a keyspace has no replication factor, so that plans ignore it.
func TestParseEverywhereStrategy(t *testing.T) {
	k, err := ParseKeyspace("k",
		map[string]string{"class": "org.apache.cassandra.locator.EverywhereStrategy", "replication_factor": "3"})
	if err != nil || k.replicated() {
		t.Errorf("ParseKeyspace = %+v, %v, want a keyspace that does not count as replicated", k, err)
	}
}
