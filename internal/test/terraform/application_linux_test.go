package terraform

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/pause"
)

// application is a client that knows only the contact name, the CA and the password.
type application struct {
	*fleet
	zone   string
	config client.Config
	conn   *client.Conn
}

func newApplication(f *fleet, password string) *application {
	authority, err := os.ReadFile(filepath.Join(f.dir, "ca.pem"))
	check(f.t, err)
	trust := &tls.Config{ServerName: f.run("tofu", "output", "-raw", "contact_name"), RootCAs: x509.NewCertPool()}
	trust.RootCAs.AppendCertsFromPEM(authority)
	dial := func(ctx context.Context, to string) (net.Conn, error) {
		conn, err := f.outside.Net.Dial(ctx, "tcp", to)
		if err != nil {
			return nil, err
		}
		return tls.Client(conn, trust), nil
	}
	return &application{fleet: f, zone: hostedZone(f.account, strings.TrimPrefix(trust.ServerName, "cql.")),
		config: client.Config{Username: "cassandra", Password: password, Consistency: helenus.Quorum, Dial: dial}}
}

// resolve returns the addresses of the contact name.
func (a *application) resolve() (addresses []string) {
	var listed struct {
		Sets []struct {
			Type   string
			Values []string `xml:"ResourceRecords>ResourceRecord>Value"`
		} `xml:"ResourceRecordSets>ResourceRecordSet"`
	}
	a.ask("route53", "/2013-04-01/hostedzone/"+a.zone+"/rrset", &listed)
	for _, set := range listed.Sets {
		if set.Type == "A" {
			addresses = append(addresses, set.Values...)
		}
	}
	return addresses
}

// query returns the number of rows of a statement. Like a driver, it tries each other node once if its coordinator is
// gone or is shutting down. Any other error fails the test.
func (a *application) query(text string) int {
	rows, err := a.send(text)
	if coordinatorGone(err) {
		for _, address := range a.resolve() {
			if a.conn, err = client.Connect(a.t.Context(), net.JoinHostPort(address, "9042"), a.config); err == nil {
				conn := a.conn
				a.t.Cleanup(func() { conn.Close() })
				rows, err = a.send(text)
			}
			if !coordinatorGone(err) {
				break
			}
		}
	}
	if err != nil {
		a.t.Errorf("%s: %v", text, err)
	}
	return rows
}

func (a *application) send(text string) (int, error) {
	if a.conn == nil {
		return 0, net.ErrClosed
	}
	result, err := a.conn.Query(a.t.Context(), text)
	if err != nil {
		return 0, err
	}
	rows, _ := result.All() // statements other than SELECT have none
	return len(rows), nil
}

func coordinatorGone(err error) bool {
	_, responded := errors.AsType[*helenus.Error](err)
	return err != nil && (!responded || strings.Contains(err.Error(), "shutting down"))
}

// start writes rows and reads each back until stop is called, which returns their number.
func (a *application) start() (stop func() int) {
	a.query("CREATE KEYSPACE app WITH replication = {'class': 'NetworkTopologyStrategy', '" + east + "': 3}")
	a.query("CREATE TABLE app.t (k int PRIMARY KEY)")
	ctx, cancel := context.WithCancel(a.t.Context())
	written := make(chan int)
	go func() {
		k := 0
		for ; pause.For(ctx, 100*time.Millisecond) && !a.t.Failed(); k++ {
			a.query(fmt.Sprintf("INSERT INTO app.t (k) VALUES (%d)", k))
			if a.query(fmt.Sprint("SELECT k FROM app.t WHERE k = ", k)) != 1 {
				a.t.Errorf("row %d is missing", k)
			}
		}
		written <- k
	}()
	return sync.OnceValue(func() int { cancel(); return <-written })
}
