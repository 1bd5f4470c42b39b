package randcql

import (
	"context"
	"encoding/hex"
	"fmt"
	"math"
	"net"
	"strconv"
	"strings"
	"testing"

	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
)

// Table is a table that Fill has created.
type Table struct {
	Name   string
	Create string // its CREATE TABLE statement, without a keyspace; see also CreateTypes
}

// FillOptions says what Fill creates.
type FillOptions struct {
	Keyspace string
	Tables   int
	Seed     uint64 // of the first table
	Legacy   bool   // use only what Cassandra 3.11 has
}

// writesPerTable is how many writes Fill tries on each table.
const writesPerTable = 60

// Fill creates a keyspace with random tables on the node at a CQL address, and writes rows, TTLs and all kinds of
// tombstones to them. Every table has data. The caller flushes them to get one SSTable for each.
func Fill(t testing.TB, address string, o FillOptions) (tables []Table) {
	t.Helper()
	conn, err := client.Connect(t.Context(), address, client.Config{
		Dial: func(ctx context.Context, addr string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", addr)
		}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	define := func(texts ...string) {
		for _, text := range texts {
			if _, err := conn.Query(t.Context(), text); err != nil {
				t.Fatalf("%s: %v", text, err)
			}
		}
	}
	// The commit log would only slow the node down.
	define("CREATE KEYSPACE "+o.Keyspace+" WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1} "+
		"AND durable_writes = false", "USE "+o.Keyspace)
	define(CreateTypes()...)
	for seed := o.Seed; len(tables) < o.Tables; seed++ {
		c := New(seed)
		// Wild timestamps may be negative, which sstabledump misprints and which formats oa and da cannot always store.
		c.varied = true
		c.legacy = o.Legacy
		c.Wild = false
		create, name := c.Table(), fmt.Sprint("t", seed)
		c.Spelling["t"], c.Conditional = name, false
		tables = append(tables, Table{name, Spell(c.Spelling, create)})
		define(Spell(c.Spelling, create))
		accepted := 0
		for range writesPerTable {
			// Many writes are invalid, or use syntax that an older version lacks.
			if _, err = conn.Query(t.Context(), Spell(c.Spelling, c.Write())); err == nil {
				accepted++
			}
		}
		if accepted == 0 {
			t.Fatalf("%s accepted no write: %v", create, err)
		}
	}
	return tables
}

// keyType returns the type of a primary key column, which is of the usual kinds unless the table is varied.
func (c *Generator) keyType(usual []types.Kind) *types.Type {
	switch {
	case !c.varied || c.Some(50):
		return c.scalar(usual)
	case c.Some(25):
		return c.frozen()
	}
	return c.scalar(valueKinds[:len(valueKinds)-1]) // all but duration
}

// frozen returns a type with several parts that can be a key.
func (c *Generator) frozen() *types.Type {
	a, b := c.scalar(keyKinds), c.scalar(keyKinds)
	return []*types.Type{types.ListOf(a, true), types.SetOf(a, true), types.MapOf(a, b, true), types.TupleOf(a, b),
		c.user.Freeze()}[c.IntN(5)]
}

// nested returns a collection whose elements have several parts.
func (c *Generator) nested(frozen bool) *types.Type {
	a, b := c.frozen(), c.frozen()
	return []*types.Type{types.ListOf(a, frozen), types.SetOf(a, frozen), types.MapOf(a, b, frozen)}[c.IntN(3)]
}

func (c *Generator) compression() string {
	classes := []string{"LZ4", "LZ4", "Snappy", "Deflate", "Zstd"}
	if c.legacy {
		classes = classes[:4]
	}
	if c.Some(20) {
		return "{'enabled': false}"
	}
	return "{'class': '" + c.Pick(classes...) + "Compressor', 'chunk_length_in_kb': " + c.Pick("1", "4", "64") + "}"
}

// rareValue returns a literal from anywhere in the range of a scalar type, or "" if the usual ones cover the type.
func (c *Generator) rareValue(t *types.Type) string {
	signed := func(bits int) string { return strconv.FormatInt(int64(c.Uint64())>>(64-bits+c.IntN(bits)), 10) }
	switch t.Kind {
	case types.Text:
		return c.Pick("'é名😀'", "'a:b\\c'", "'@'", "'\t\n\x01\x7f'", "'"+strings.Repeat("long ", 1+c.IntN(400))+"'")
	case types.Blob:
		return "0x" + hex.EncodeToString(types.AppendBigInt(nil, c.Int64())[:c.IntN(9)])
	case types.SmallInt:
		return signed(16)
	case types.Int:
		return signed(32)
	case types.BigInt:
		return signed(64)
	case types.VarInt:
		return signed(64) + "00000000001"
	case types.Decimal:
		return signed(64) + "e" + signed(6)
	case types.Float, types.Double:
		// Few digits, because Java before version 19 prints some other numbers with more digits than necessary.
		return c.Pick("NaN", "Infinity", "-0.0", "1e7", "0.0009765625",
			fmt.Sprint(math.Ldexp(float64(c.IntN(999)), -4)))
	case types.Timestamp:
		return signed(44)
	case types.Date:
		return fmt.Sprintf("'%04d-%02d-%02d'", 1+c.IntN(9999), 1+c.IntN(12), 1+c.IntN(28))
	case types.Time:
		return fmt.Sprint(c.Int64N(24 * 3600 * 1e9))
	case types.Inet:
		return fmt.Sprintf("'2001:db8::%x'", c.IntN(1<<16))
	}
	return ""
}
