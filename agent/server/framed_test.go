package server

import (
	"strings"
	"testing"
	"time"
)

// echo is a Protocol that responds with the request.
type echo struct{}

func (echo) Name() string                        { return "echo" }
func (echo) Open(*Link) Handler                  { return echo{} }
func (echo) Cost([]byte) int                     { return 0 }
func (echo) Serve(request []byte) ([]byte, bool) { return request, false }
func (echo) Refuse([]byte, error) []byte         { return nil }
func (echo) Close()                              {}

// scripted is a connection whose client sends some bytes, and hangs up.
type scripted struct {
	sink
	sent *strings.Reader
}

func (s *scripted) Read(b []byte) (int, error) { return s.sent.Read(b) }

// During an overload, each connection of a Protocol gets a request per round. Another role must get as much time.
func TestFramedConnectionsCountInShares(t *testing.T) {
	const connections = 500
	s, now := New(Options{Budget: unlimited()}).For(echo{}, 1<<10), time.Now()
	s.now = func() time.Time { return now }
	s.queue.until.Store(now.Add(time.Hour).UnixNano())
	for range connections {
		newConn(s, &scripted{sent: strings.NewReader("\x00\x00\x00\x01x")}).serveFramed()
	}
	other := timeSlice{role: "other"}
	s.queue.shares.renew(now.Add(time.Second), &other, 1)
	if other.length != connections*framedCost {
		t.Errorf("the other role gets %v per round, want %v", other.length, connections*framedCost)
	}
}
