// Package thrifttest has a small Thrift client for tests, a keyspace with every kind of column family, and a generator
// of random calls whose responses can be compared between Helenus and Cassandra 3.11.
package thrifttest

import (
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"testing"

	"helenus/agent/thrift"
)

// Client sends one call at a time.
type Client struct{ net.Conn }

// Dial returns a Client that is closed when the test ends.
func Dial(t testing.TB, address string) Client {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return Client{conn}
}

// Exception is an error response. Field is its position among those that the call declares, or 0 if it is not declared.
type Exception struct {
	Field int
	Why   string
}

func (e Exception) Error() string { return fmt.Sprintf("exception %d: %s", e.Field, e.Why) }

// Request returns the frame of a call. Nil arguments are left out.
func Request(name string, args ...any) []byte {
	var fields []thrift.Field
	for i, a := range args {
		fields = append(fields, thrift.Field{ID: int16(i + 1), Value: a})
	}
	return thrift.Frame(thrift.Header{Name: name, Kind: thrift.KindCall}, fields...)
}

// Call sends a call and decodes its result, unless the pointer result is nil.
func (c Client) Call(result any, name string, args ...any) error {
	if _, err := c.Write(Request(name, args...)); err != nil {
		return err
	}
	return c.Receive(result)
}

// Must is like Call, but fails the test on an error.
func (c Client) Must(t testing.TB, result any, name string, args ...any) {
	t.Helper()
	if err := c.Call(result, name, args...); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
}

// Login logs in with a password.
func (c Client) Login(user, password string) error {
	return c.Call(nil, "login",
		thrift.AuthenticationRequest{Credentials: map[string]string{"username": user, "password": password}})
}

// Receive reads one response.
func (c Client) Receive(result any) error {
	var size uint32
	if err := binary.Read(c, binary.BigEndian, &size); err != nil {
		return err
	}
	message, err := io.ReadAll(io.LimitReader(c, int64(size)))
	if err != nil {
		return err
	}
	h, body, err := thrift.ReadHeader(message)
	if err != nil {
		return err
	}
	var undeclared Exception
	var declared [4]*struct {
		Why string `thrift:"1"`
	}
	var fields []thrift.Field
	for i := range declared {
		fields = append(fields, thrift.Field{ID: int16(i + 1), Value: &declared[i]})
	}
	if h.Kind == thrift.KindException {
		fields[0].Value = &undeclared.Why
	} else if result != nil {
		fields = append(fields, thrift.Field{Value: result})
	}
	err = thrift.ReadFields(body, fields...)
	if h.Kind == thrift.KindException {
		return undeclared
	}
	for i, e := range declared {
		if e != nil {
			return Exception{i + 1, e.Why}
		}
	}
	return err
}

// DeclareLate creates a dynamic family in the client's keyspace, and then declares and indexes its column b. It writes
// that column before and after, and returns the final definition.
func (c Client) DeclareLate(t testing.TB, keyspace string) thrift.CfDef {
	def := thrift.CfDef{Keyspace: keyspace, Name: "Late", Comparator: "UTF8Type"}
	for _, call := range []string{"system_add_column_family", "system_update_column_family"} {
		c.Must(t, nil, call, def)
		c.Must(t, nil, "insert", call, thrift.ColumnParent{Family: def.Name},
			thrift.Column{Name: []byte("b"), Value: []byte("8 bytes."), Timestamp: new(int64(1))}, thrift.One)
		def.Columns = []thrift.ColumnDef{{Name: []byte("b"), Validator: "LongType", IndexType: new(int32),
			IndexName: "late_b"}}
	}
	return def
}

// DeclareSubcolumn creates the super column family "subcolumns" in the client's keyspace, and writes the subcolumns a,
// b and c. Only b is declared.
func (c Client) DeclareSubcolumn(t testing.TB, keyspace string) {
	def := thrift.CfDef{Keyspace: keyspace, Name: "subcolumns", ColumnType: "Super", Comparator: "UTF8Type",
		Subcomparator: "UTF8Type", Columns: []thrift.ColumnDef{{Name: []byte("b"), Validator: "UTF8Type"}}}
	c.Must(t, nil, "system_add_column_family", def)
	for _, name := range []string{"a", "b", "c"} {
		c.WriteSubcolumn(t, name, 1)
	}
}

// WriteSubcolumn writes to the super column of DeclareSubcolumn. The value depends on the name and the timestamp.
func (c Client) WriteSubcolumn(t testing.TB, name string, timestamp int64) {
	c.Must(t, nil, "insert", "k", thrift.ColumnParent{Family: "subcolumns", Super: []byte("s")},
		thrift.Column{Name: []byte(name), Value: fmt.Append(nil, name, timestamp), Timestamp: &timestamp}, thrift.One)
}
