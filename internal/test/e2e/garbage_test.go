package e2e

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"helenus/internal/adminapi/report"
	"helenus/internal/test/testagent"
)

// TestGarbage sends invalid data to every port. It must close only that connection, leave metadata and rows unchanged,
// and be logged for the internode port.
func TestGarbage(t *testing.T) {
	p := newProcess(t, testagent.LongTimeouts)
	p.start()
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.t (k int PRIMARY KEY)")
	p.query(c, "INSERT INTO k.t (k) VALUES (1)")
	before := p.epoch()
	rng := rand.New(rand.NewPCG(1, 1))
	noise := func(first byte) string {
		b := []byte{first}
		for range 4000 {
			b = append(b, byte(rng.Uint32()))
		}
		return string(b)
	}
	all := []string{"\x00", "\xff\xff\xff\xff\xff\xff\xff\xff\xff", strings.Repeat("\x00", 100000),
		"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03", "\x05\x00\x00\x00\x05\x00\x00\x00\x00", "\xca\x55\x2d\xfa"}
	for first := range 256 {
		all = append(all, noise(byte(first)))
	}
	for _, port := range []int{p.messages, p.cql, p.admin} {
		for _, text := range all {
			if err := p.sendAndClose(port, text); err != nil {
				t.Errorf("port %d, %.20q…: %v", port, text, err)
			}
		}
	}
	packets, err := net.Dial("udp", net.JoinHostPort(p.host, strconv.Itoa(p.messages)))
	if err != nil {
		t.Fatal(err)
	}
	defer packets.Close()
	for _, text := range all {
		_, _ = packets.Write([]byte(text[:min(len(text), 1400)])) // no response is expected
	}
	if rows := p.query(c, "SELECT k FROM k.t"); len(rows) != 1 || !p.ready() || p.epoch() != before {
		t.Errorf("%d rows, epoch %d after %d", len(rows), p.epoch(), before)
	}
	if !strings.Contains(p.log.String(), "protocol error in the handshake") {
		t.Error("the protocol error was not logged")
	}
}

func (p *process) epoch() uint64 {
	p.t.Helper()
	var m report.Metadata
	if err := p.call("/metadata", nil, &m); err != nil {
		p.t.Fatal(err)
	}
	return m.Epoch
}

// sendAndClose sends text to a port, closes the write side, and checks that the node closes the connection.
func (p *process) sendAndClose(port int, text string) error {
	nc, err := p.dial(context.Background(), "tcp", net.JoinHostPort(p.host, strconv.Itoa(port)))
	if err != nil {
		return err
	}
	defer nc.Close()
	if err := nc.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		return err
	}
	if _, err := io.WriteString(nc, text); err == nil {
		_ = nc.(*net.TCPConn).CloseWrite() // the node may have closed it already
	}
	var late net.Error
	if _, err := io.Copy(io.Discard, nc); errors.As(err, &late) && late.Timeout() {
		return err
	}
	return nil
}
