package replay

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
)

// A comparison looks at no more than this of one result.
const (
	resultRowsMax  = 10_000
	resultBytesMax = 4 << 20
)

// requestTimeout is longer than the default timeouts of a node.
const requestTimeout = 30 * time.Second

// cluster is one side of a comparison. It is safe for concurrent use.
type cluster struct {
	config  stress.Config
	limiter *rate.Limiter // for each page, also of a repeated read

	mu   sync.Mutex
	conn *client.Conn
}

func newCluster(config stress.Config, perSecond float64) *cluster {
	config.Version = proto.V5 // for the keyspace and the time of a request
	config.Depth = 2 * compareWorkers
	return &cluster{config: config, limiter: rate.NewLimiter(rate.Limit(perSecond), 1+int(perSecond/1000))}
}

// connection returns the open connection, or a new one to the first contact point that responds.
func (c *cluster) connection(ctx context.Context) (*client.Conn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.conn != nil && c.conn.Err() == nil {
		return c.conn, nil
	}
	c.close()

	var failures []error
	for _, address := range c.config.Addresses {
		conn, err := stress.Connect(ctx, c.config, address)
		if err == nil {
			c.conn = conn
			return conn, nil
		}
		failures = append(failures, err)
	}
	return nil, fmt.Errorf("cannot connect to %s: %w", strings.Join(c.config.Addresses, ", "), errors.Join(failures...))
}

func (c *cluster) close() {
	if c.conn != nil {
		_ = c.conn.Close() // never fails
		c.conn = nil
	}
}

// result is a cluster's response to a read.
type result struct {
	err     error // why the read failed
	columns []proto.Column
	rows    [][][]byte
	isCut   bool // there may be more rows
}

// read runs a read, with the time now for TTLs. It returns as many rows as the recorded client could have seen, however
// the cluster divides them into pages. An error means that the comparison cannot go on.
func (c *cluster) read(ctx context.Context, r *request, now time.Time) (*result, error) {
	conn, err := c.connection(ctx)
	if err != nil {
		return nil, err
	}

	// As text, a statement does not evict the application's from the cache of prepared statements.
	query := conn.QueryRequest(r.Statements[0].Text, r.Statements[0].Values...)
	params := &query.Params
	params.Consistency = comparedAt(r.Consistency)
	params.PageSize = r.PageSize
	params.Flags |= proto.ParamNow
	params.Now = int32(now.Unix())
	if r.keyspace != "" {
		params.Keyspace = []byte(r.keyspace)
	}
	rowsMax := resultRowsMax
	if r.PageSize > 0 {
		rowsMax = min(rowsMax, r.pages*int(r.PageSize))
	}

	res := &result{}
	for size := 0; ; {
		if err := c.limiter.Wait(ctx); err != nil {
			return nil, err
		}
		page, rows, err := fetch(ctx, conn, query)
		if err != nil {
			return &result{err: err}, ctx.Err()
		}

		if len(res.rows) > 0 && len(page.Columns) != len(res.columns) {
			return &result{err: errors.New("the columns changed between two pages")}, nil
		}
		res.columns = page.Columns
		for _, row := range rows {
			res.rows = append(res.rows, row)
			for _, cell := range row {
				size += 24 + len(cell)
			}
			if len(res.rows) == rowsMax || size > resultBytesMax {
				res.isCut = true
				return res, nil
			}
		}
		if page.PagingState == nil {
			return res, nil
		}
		params.PagingState = page.PagingState
	}
}

func fetch(ctx context.Context, conn *client.Conn, query *proto.Request) (*proto.Rows, [][][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	page, err := conn.Do(ctx, query)
	if errors.Is(err, context.DeadlineExceeded) {
		// A working node would have reported a timeout by now. If the connection stayed open, every remaining read
		// would wait as long, and count as failed. Connecting again finds another node, or ends the comparison.
		_ = conn.Close() // never fails
	}
	if err != nil {
		return nil, nil, err
	}
	rows, err := page.All()
	return &page.Rows, rows, err
}

// comparedAt returns at least a quorum, because a lagging replica would show as a difference.
func comparedAt(recorded helenus.Consistency) helenus.Consistency {
	switch level := withoutPaxos(recorded); level {
	case helenus.Quorum, helenus.EachQuorum, helenus.All:
		return level
	}
	return helenus.LocalQuorum
}

// indexedColumn is a column with a secondary index. The column has the quotes that CQL needs.
type indexedColumn struct{ keyspace, table, column string }

func indexedColumns(ctx context.Context, conn *client.Conn) (map[indexedColumn]bool, error) {
	indexes, err := conn.QueryRecords(ctx, "SELECT keyspace_name, table_name, options FROM system_schema.indexes")
	columns := map[indexedColumn]bool{}
	for _, index := range indexes {
		target := index.TextMap("options")["target"]
		if _, inner, ok := strings.Cut(target, "("); ok && strings.HasSuffix(target, ")") { // such as keys(m)
			target = strings.TrimSuffix(inner, ")")
		}
		columns[indexedColumn{index.Text("keyspace_name"), index.Text("table_name"), target}] = true
	}
	return columns, err
}

// usesIndex reports whether a read restricts an indexed column.
func usesIndex(s *statement, indexed map[indexedColumn]bool) bool {
	for _, relation := range s.read.Where {
		for _, name := range relation.Columns {
			if indexed[indexedColumn{s.table.Keyspace, s.table.Name, types.QuoteName(name)}] {
				return true
			}
		}
	}
	return false
}
