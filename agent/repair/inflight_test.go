package repair

import (
	"fmt"
	"strings"
	"testing"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/meta/ddl"
	"helenus/internal/test/testenv"
)

// Every partition gets a row between any two replicas' hashes, at its end or at its beginning. One partition also
// lacks two rows that are far apart, and a tiny one is missing.
func TestAppendsInFlightFetchLittle(t *testing.T) {
	testenv.Slow(t)
	const (
		partitions = 20
		rows       = 200
		rowBytes   = 1000
		tableBytes = partitions * rows * rowBytes
	)

	for _, tt := range []struct {
		name                string
		step, percentAtMost int
	}{{"ascending", 1, 5}, {"descending", -1, 12}} {
		run(t, 3, func(c *nodes) {
			putAll := func(text string) {
				for i := range c.all {
					c.put(i, text)
				}
			}
			for k := range partitions {
				for at := range rows {
					putAll(fmt.Sprintf("partition %d\nrow %d v=%s@5", k, at, strings.Repeat("x", rowBytes)))
				}
			}
			c.put(0, fmt.Sprintf("partition 0\nrow %d v=missed@6\nrow %d v=missed@6", rows/2, rows*3/4))
			c.put(1, fmt.Sprintf("partition %d\nrow 0 v=missed@6", partitions))

			// The replicas hash in turn, and the appends arrive everywhere when the last one begins.
			next := tt.step * rows
			c.all[2].repairs.opts.CheckLoad = func() error {
				next += tt.step
				for k := range partitions {
					putAll(fmt.Sprintf("partition %d\nrow %d v=new@7", k, next))
				}
				return nil
			}

			s := c.session()
			s.Parallel = OneByOne
			got := c.repair(0, s)

			// Most of the partition that lacks rows is read too.
			readMax := int64(3 * (tableBytes*tt.percentAtMost/100 + rows*rowBytes))
			if got.SentRows != 6 || got.ReadBytes > readMax {
				t.Errorf("%s: %+v; want 6 rows sent, and at most %d bytes read", tt.name, got, readMax)
			}
			c.mustBeEqual("after the repair")
		})
	}
}

// The bounds of small blocks are as large as the rows if the clustering keys are long. They would not fit in a message.
func TestMediumPartitionsWithLongClusteringKeys(t *testing.T) {
	testenv.Slow(t)
	run(t, 2, func(c *nodes) {
		c.must(ddl.CreateTable{
			ID:           schema.TableID{10},
			Keyspace:     "ks",
			Name:         "long",
			PartitionKey: []string{"k"},
			Clustering: []string{
				"c",
			},
			KeyClauses: 1,
			Columns: []ddl.ColumnDef{{Name: "k", Type: types.Native(types.Int)},
				{Name: "c", Type: types.Native(types.Text)}, {Name: "v", Type: types.Native(types.Text)}},
		})
		c.def = c.State().Schema.Find("ks", "long")
		for _, n := range c.all {
			if err := n.store.SetSchema(c.State().Schema, uint64(c.State().Epoch)); err != nil {
				t.Fatal(err)
			}
		}

		const partitions, rows = 24, 100
		for k := range partitions {
			for at := range rows {
				text := fmt.Sprintf("partition %d\nrow '%d%s' v=x@5", k, at, strings.Repeat("x", 3000))
				c.put(0, text)
				if at != rows/2 {
					c.put(1, text)
				}
			}
		}

		if got := c.repair(0, c.session()); got.SentRows != partitions {
			t.Errorf("%+v; want %d rows sent", got, partitions)
		}
		c.mustBeEqual("after the repair")
	})
}
