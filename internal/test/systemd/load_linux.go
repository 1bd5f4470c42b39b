package systemd

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
)

// cqlPort is the default port, which is free because every host has its own network namespace.
const cqlPort = 9042

// Load writes and reads rows at QUORUM. Like a driver, it moves on to the next node if a connection fails. Any error
// that a node returns fails the test.
type Load struct {
	t       *testing.T
	config  client.Config
	nodes   []*Host
	conns   []*client.Conn
	next    int
	written atomic.Int64
	stop    func()
}

// StartLoad starts a load from a host, as the first superuser of the cluster of nodes.
func StartLoad(t *testing.T, from *Host, nodes []*Host) *Load {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(nodes[0].Run("ctl cert ca")))
	l := &Load{t: t, nodes: nodes, conns: make([]*client.Conn, len(nodes)), config: client.Config{
		Username: "cassandra", Password: nodes[0].Run("cat /var/lib/helenus/data/first-superuser-password"),
		Consistency: helenus.Quorum,
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := from.Net.Dial(ctx, "tcp", address)
			if err != nil {
				return nil, err
			}
			name, _, _ := net.SplitHostPort(address)
			return tls.Client(conn, &tls.Config{RootCAs: roots, ServerName: name}), nil
		}}}
	for _, statement := range []string{
		"CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
		"CREATE TABLE shop.orders (id bigint PRIMARY KEY)",
	} {
		if _, err := l.query(statement); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	l.stop = func() { cancel(); <-done }
	t.Cleanup(func() {
		l.stop()
		for _, conn := range l.conns {
			if conn != nil {
				_ = conn.Close()
			}
		}
	})
	go func() {
		defer close(done)
		for pause.For(ctx, 20*time.Millisecond) {
			if err := l.step(); err != nil {
				t.Errorf("after %d writes: %v", l.written.Load(), err)
				return
			}
		}
	}()
	return l
}

// step writes a new row, and reads it back through another node.
func (l *Load) step() error {
	id := l.written.Load()
	if _, err := l.query(fmt.Sprintf("INSERT INTO shop.orders (id) VALUES (%d)", id)); err != nil {
		return err
	}
	l.written.Add(1)
	rows, err := l.query(fmt.Sprintf("SELECT id FROM shop.orders WHERE id = %d", id))
	if err == nil && rows != 1 {
		err = fmt.Errorf("row %d is missing", id)
	}
	return err
}

// query runs an idempotent statement on the next node that responds, and returns the number of rows.
func (l *Load) query(statement string) (rows int, err error) {
	for range l.nodes {
		l.next = (l.next + 1) % len(l.nodes)
		if rows, err = l.queryOn(l.next, statement); err == nil || errors.As(err, new(*helenus.Error)) {
			break
		}
	}
	if err != nil {
		return 0, fmt.Errorf("%s: %s: %w", l.nodes[l.next].Name, statement, err)
	}
	return rows, nil
}

func (l *Load) queryOn(node int, statement string) (rows int, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if l.conns[node] == nil || l.conns[node].Err() != nil {
		address := netip.AddrPortFrom(l.nodes[node].Net.Address, cqlPort).String()
		if l.conns[node], err = client.Connect(ctx, address, l.config); err != nil {
			return 0, err
		}
	}
	for _, err := range l.conns[node].Rows(ctx, l.conns[node].QueryRequest(statement)) {
		if err != nil {
			return 0, err
		}
		rows++
	}
	return rows, nil
}

// Finish stops the load and checks that every acknowledged row exists.
func (l *Load) Finish() {
	l.stop()
	rows, err := l.query("SELECT id FROM shop.orders")
	if err != nil || rows == 0 || int64(rows) != l.written.Load() {
		l.t.Fatalf("read %d of %d rows: %v", rows, l.written.Load(), err)
	}
	l.t.Logf("wrote and read %d rows", rows)
}
