package wire

import (
	"context"
	"encoding/hex"
	"io"
	"net"
	"testing"
	"testing/synctest"
)

// TestSeedIsCassandra in internal/test/e2e sends the probe to real nodes.
func TestIsCassandra(t *testing.T) {
	const silence = "none"
	for response, want := range map[string]bool{
		"0000000c0000000c26f5673a": true,  // Cassandra 5.0.9
		"0000000b":                 true,  // Cassandra 3.11
		"":                         false, // Helenus closes the connection
		"00000000":                 false,
		"48545450":                 false, // "HTTP"
		silence:                    false,
	} {
		synctest.Test(t, func(t *testing.T) {
			near, far := net.Pipe()
			go func() {
				defer far.Close()
				_, _ = io.ReadFull(far, make([]byte, len(cassandraInitiate())))
				if response == silence {
					_, _ = io.Copy(io.Discard, far)
				}
				b, _ := hex.DecodeString(response)
				_, _ = far.Write(b) // the probe reads only the first four bytes
			}()
			dial := func(context.Context, string) (net.Conn, error) { return near, nil }
			if got := IsCassandra(t.Context(), dial, "10.0.0.1:7000"); got != want {
				t.Errorf("response %q: got %t", response, got)
			}
		})
	}
}
