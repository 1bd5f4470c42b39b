package cloud

import (
	"context"
	"net"
	"testing"
	"time"

	"helenus/internal/test/peer"
)

// TestInstanceAgainstAmazonsMock queries Amazon's IMDSv2 mock.
func TestInstanceAgainstAmazonsMock(t *testing.T) {
	url := peer.StartMetadataMock(t, "127.0.0.1")
	// Ignore the dial timeout, so that the test cannot fail on a slow machine.
	dial := func(_ context.Context, address string) (net.Conn, error) { return net.Dial("tcp", address) }
	i, err := NewInstance(InstanceOptions{URL: url, Dial: dial})
	if err != nil {
		t.Fatal(err)
	}
	i.timeout = time.Hour
	if zone, err := i.Zone(t.Context()); zone != "us-east-1a" {
		t.Errorf("zone %q, %v", zone, err)
	}
	if a, err := i.PublicIPv4(t.Context()); a.String() != "192.0.2.54" {
		t.Errorf("public address %v, %v", a, err)
	}
}
