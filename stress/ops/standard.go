package ops

import (
	"fmt"
	"slices"
	"strings"

	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress"
	"helenus/stress/gen"
)

// Standard describes the built-in tables of cassandra-stress: standard1 with blob columns, and counter1 with counters.
type Standard struct {
	Keyspace   string
	KeySize    int
	Columns    []string
	Size       gen.Spec // bytes per cell
	Add        gen.Spec // counter increment
	Slice      bool     // reads use SELECT *
	Timestamp  string   // for all writes; if empty, the node assigns it
	SkipVerify bool     // do not verify reads
}

// table returns a new row generator.
func (s *Standard) table() (*gen.Table, error) {
	key, err := gen.NewStandardKey(s.KeySize)
	if err != nil {
		return nil, err
	}
	var values []*gen.Column
	for _, name := range s.Columns {
		c, err := gen.NewStandardColumn(name, types.Native(types.Blob), s.Size)
		if err != nil {
			return nil, err
		}
		values = append(values, c)
	}
	return gen.NewTable([]*gen.Column{key}, nil, values, gen.Arbitrary)
}

// Definitions returns the CREATE TABLE statements.
func (s *Standard) Definitions(counters bool, options string) []string {
	define := func(table, kind string) string {
		var b strings.Builder
		fmt.Fprintf(&b, "CREATE TABLE IF NOT EXISTS %s.%s (key blob PRIMARY KEY", types.QuoteName(s.Keyspace), table)
		for _, c := range s.Columns {
			fmt.Fprintf(&b, ", %s %s", types.QuoteName(c), kind)
		}
		return b.String() + ")" + options
	}
	all := []string{define("standard1", "blob")}
	if counters {
		all = append(all, define("counter1", "counter"))
	}
	return all
}

// quoted formats each column by replacing $ with its quoted name, and joins the results.
func (s *Standard) quoted(format string) string {
	list := make([]string, len(s.Columns))
	for i, c := range s.Columns {
		list[i] = strings.ReplaceAll(format, "$", types.QuoteName(c))
	}
	return strings.Join(list, ", ")
}

// StandardKind is an operation on the built-in tables.
type StandardKind uint8

// The operations, as cassandra-stress names them.
const (
	Write StandardKind = iota
	Read
	CounterWrite
	CounterRead
)

var standardNames = [...]string{"WRITE", "READ", "COUNTER_WRITE", "COUNTER_READ"}

func (k StandardKind) String() string { return standardNames[k] }

// standardKind implements kind for the built-in tables.
type standardKind struct {
	*Standard
	load *Load
	kind StandardKind
	text statement
}

// Standard adds an operation on standard1 or counter1.
func (l *Load) Standard(kind StandardKind, weight float64, s *Standard) error {
	if _, err := s.table(); err != nil {
		return err
	}
	table := types.QuoteName(s.Keyspace) + "." + [...]string{"standard1", "standard1", "counter1", "counter1"}[kind]
	k := &standardKind{Standard: s, load: l, kind: kind}
	switch kind {
	case Write:
		using := ""
		if s.Timestamp != "" {
			using = " USING TIMESTAMP " + s.Timestamp
		}
		k.text.text = fmt.Sprintf("UPDATE %s%s SET %s WHERE key = ?", table, using, s.quoted("$ = ?"))
	case CounterWrite:
		k.text.text = fmt.Sprintf("UPDATE %s SET %s WHERE key = ?", table, s.quoted("$ = $ + ?"))
	default:
		columns := s.quoted("$")
		if s.Slice {
			columns = "*"
		}
		k.text.text = fmt.Sprintf("SELECT %s FROM %s WHERE key = ?", columns, table)
	}
	l.add(kind.String(), "", weight, k)
	return nil
}

func (k *standardKind) statements() []*statement { return []*statement{&k.text} }
func (k *standardKind) afterPrepare() error      { return nil }

type standardAction struct {
	*standardKind
	op      *operation
	rows    *gen.Table
	add     gen.Dist
	request *proto.Request
	buf     valueBuffer
	check   *checker
	cells   [][]byte
	visit   visit
}

func (k *standardKind) newAction(o *operation) action {
	rows, err := k.table()
	if err != nil {
		panic(err) // Load.Standard has already checked this
	}
	a := &standardAction{standardKind: k, op: o, rows: rows, request: k.text.request(&k.load.opt, nil, nil)}
	if k.kind == CounterWrite {
		a.add = k.Add.New()
		a.add.Seed(o.random.Int64())
	}
	if k.kind == Read && !k.SkipVerify {
		a.check = newChecker(rows, k.text.known.Load().Columns(), func(string) bool { return false }, false)
	}
	return a
}

func (a *standardAction) begin() *proto.Request {
	writes := a.kind == Write || a.kind == CounterWrite
	if writes {
		if a.load.take(1) == 0 {
			return nil
		}
		v, ok := a.load.seeds.write(&a.op.draw)
		if !ok {
			a.load.giveBack(1)
			return nil
		}
		a.visit = v
		v.share(1)
		a.rows.Partition(v.seed)
	} else if _, _, ok := a.op.choose(a.rows, &a.op.draw); !ok {
		return nil
	}

	a.buf.reset()
	switch a.kind {
	case Write:
		a.cells = a.rows.Row(0, 1)
		for _, c := range a.cells[1:] {
			a.buf.add(c)
		}
	case CounterWrite:
		a.cells = a.rows.Clustering(0)
		for range a.Columns {
			a.buf.add(types.AppendBigInt(nil, a.add.Next()))
		}
	default:
		a.cells = a.rows.Clustering(0)
	}
	a.buf.add(a.cells[0])

	a.op.setToken(a.rows, a.cells)
	a.request.Params.Values = a.buf.values(a.request.Params.Values[:0])
	return a.request
}

func (a *standardAction) handleResponse(r *proto.Response) stress.OpResult {
	if a.kind == Write || a.kind == CounterWrite {
		return stress.OpResult{Partitions: 1, Rows: 1}
	}
	if r.Rows.Count == 0 && !(a.kind == Read && a.SkipVerify) {
		return wrong(stress.Lost, "no such row")
	}
	if a.check != nil && r.Rows.NextRow(a.check.cells) {
		if err := a.check.compare(0); err != nil {
			return stress.OpResult{Err: err}
		}
	}
	return stress.OpResult{Partitions: 1, Rows: r.Rows.Count, Err: r.Rows.Err()}
}

func (a *standardAction) where() string { return whereIs(a.rows, a.cells, false) }

func (a *standardAction) ended(err error) {
	if a.kind == Write || a.kind == CounterWrite {
		a.visit.last = true
		a.load.seeds.wrote(a.visit, err)
	}
}

// StandardColumns returns the names C0, C1 and so on, sorted bytewise as in cassandra-stress.
func StandardColumns(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("C%d", i)
	}
	slices.Sort(names)
	return names
}

// Table returns standard1 as a Table. The result has no Schema, and can be used only to call Generator.
func (s *Standard) Table() (*Table, error) {
	_, err := s.table()
	return &Table{NewGenerator: s.table}, err
}
