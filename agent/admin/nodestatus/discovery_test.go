package nodestatus

import (
	"net/netip"
	"testing"
)

func TestScrapeAddress(t *testing.T) {
	for _, tt := range []struct{ name, announced, member, self, want string }{
		{"own network", "192.168.0.2:9181", "10.0.0.2", "10.0.0.1", "192.168.0.2:9181"},
		{"host name", "db2:9180", "10.0.0.2", "10.0.0.1", "db2:9180"},
		{"all interfaces", "0.0.0.0:9181", "10.0.0.2", "10.0.0.1", "10.0.0.2:9181"},
		{"IPv6", "[::]:9181", "fd00::2", "fd00::1", "[fd00::2]:9181"},
		{"not announced", "", "10.0.0.2", "10.0.0.1", "10.0.0.2:9180"},
		{"loopback of another machine", "127.0.0.1:7199", "10.0.0.2", "10.0.0.1", "10.0.0.2:7199"},
		{"localhost of another machine", "localhost:7199", "10.0.0.2", "10.0.0.1", "10.0.0.2:7199"},
		{"own loopback", "127.0.0.1:7199", "10.0.0.1", "10.0.0.1", "127.0.0.1:7199"},
		{"lab", "127.0.0.2:7199", "127.0.0.2", "127.0.0.1", "127.0.0.2:7199"},
	} {
		got := scrapeAddress(tt.announced, netip.MustParseAddr(tt.member), netip.MustParseAddr(tt.self), 9180)
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}
