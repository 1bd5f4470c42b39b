package query

import (
	"math"
	"slices"
	"unsafe"

	"helenus"
	"helenus/agent/query/expr"
	"helenus/agent/query/roles"
	"helenus/internal/cql/parse"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// compiler plans one CQL statement against one version of the metadata.
type compiler struct {
	expr.Compiler

	engine *Engine
	state  *meta.State
	text   string
	tree   parse.Statement
	stmt   statement
	result *ResultMetadata
	rules  map[*schema.Table]*tableRules
}

// tokenBytes is the memory for the syntax tree and the plan of a statement, per token; see TestCompileBytes.
const tokenBytes = 160

// CompileBytes estimates the memory for parsing and planning a statement. It depends on the number of tokens, not on
// the length: a list of numbers takes dozens of times the size of its text, and a long string next to nothing.
func CompileBytes(text []byte) int {
	return tokenBytes * parse.CountTokens(unsafe.String(unsafe.SliceData(text), len(text))) // the text is not kept
}

func (e *Engine) compileText(env *expr.Env, state *meta.State, keyspace, text string) (*compiler, error) {
	tree, err := parse.ParsePrivately(text)
	if err != nil {
		return nil, err
	}
	if n := len(tree.Markers()); n > math.MaxUint16 { // the protocol counts values in 16 bits
		return nil, helenus.Invalid("Too many markers(?). %d markers exceed the allowed maximum of %d", n,
			math.MaxUint16)
	}

	c := &compiler{
		engine:   e,
		state:    state,
		text:     text,
		tree:     tree,
		Compiler: expr.Compiler{Node: e.node, Env: env, Schema: state.Schema, Keyspace: keyspace},
	}
	c.Specs, c.Receivers = make([]ColumnSpec, len(tree.Markers())), make([]string, len(tree.Markers()))
	for _, m := range tree.Markers() {
		c.Specs[m.Index].Name = m.Name
	}

	c.stmt, err = c.plan(tree)
	if late := env.Reserve(0); late != nil {
		return nil, late // overload resolution takes any error for a mismatch of types
	}
	if err != nil {
		return nil, err
	}

	c.Used = distinct(c.Used) // each statement of a batch checks all of them
	switch s := c.stmt.(type) {
	case *selectPlan:
		s.used = c.Used
	case *modifyPlan:
		s.used = c.Used
	case *batchPlan:
		for _, item := range s.items {
			item.plan.used = c.Used
		}
	}

	for i := range c.Specs {
		if c.Specs[i].Type == nil {
			return nil, helenus.Invalid("Cannot infer type for bind marker %d", i+1)
		}
	}
	if err := c.CheckMetadata(c.Specs); err != nil {
		return nil, err
	}
	return c, nil
}

// distinct removes repeated functions in place.
func distinct(used []expr.Used) []expr.Used {
	seen := make(map[expr.Used]bool)
	return slices.DeleteFunc(used, func(u expr.Used) bool {
		repeated := seen[u]
		seen[u] = true
		return repeated
	})
}

// keyMarkers returns the index of the bind marker for each partition key column. Drivers use these indexes to route a
// request to its replicas. If a column has several markers, the last marker is used. The result is nil if a key column
// has no marker, or if a batch writes to several tables.
func (c *compiler) keyMarkers() []int {
	if c.Target == nil {
		return nil
	}
	if b, ok := c.stmt.(*batchPlan); ok &&
		slices.ContainsFunc(b.items, func(m modifyItem) bool { return m.plan.table != c.Target }) {
		return nil
	}
	out := slices.Repeat([]int{-1}, len(c.Target.PartitionKey))
	for i, name := range c.Receivers {
		col := c.Target.Column(name)
		if col != nil && col.Kind == schema.PartitionKey && c.Specs[i].Type.Equal(col.Type) {
			out[col.Position] = i
		}
	}
	if slices.Contains(out, -1) {
		return nil
	}
	return out
}

func (c *compiler) plan(tree parse.Statement) (statement, error) {
	switch s := tree.(type) {
	case *parse.Select:
		return c.planSelect(s)
	case *parse.Insert:
		return c.planInsert(s)
	case *parse.Update:
		return c.planUpdate(s)
	case *parse.Delete:
		return c.planDelete(s)
	case *parse.Batch:
		return c.planBatch(s)
	case *parse.Use:
		return &useStatement{keyspace: s.Keyspace}, nil
	case *parse.Truncate:
		return c.planTruncate(s)
	case *parse.Describe:
		return c.planDescribe(s)
	case *parse.AddIdentity, *parse.DropIdentity, *parse.Role, *parse.DropRole, *parse.GrantRole, *parse.ListRoles,
		*parse.GrantPermission,
		*parse.ListPermissions:
		planned, err := roles.Plan(&c.Compiler, tree)
		return roleStatement{planned, tree}, err
	case *parse.Unsupported:
		if s.Feature == "CREATE TRIGGER" {
			return nil, helenus.Invalid("Triggers are not supported, because they are Java classes. " +
				"Use a materialized view or a batch that writes both tables instead")
		}
		return nil, helenus.Unsupported(s.Feature)
	}
	return c.planDefinition(tree)
}

// table finds the table that a statement names.
func (c *compiler) table(name parse.QualifiedName) (*schema.Table, error) {
	ks, err := c.KeyspaceOf(name)
	if err != nil {
		return nil, err
	}
	k := c.Schema.Keyspaces[ks]
	if k == nil {
		return nil, helenus.Invalid("keyspace %s does not exist", ks)
	}
	t := k.Tables[name.Name]
	if t == nil {
		return nil, helenus.Invalid("table %s does not exist", name.Name)
	}
	c.Target = t
	return t, nil
}

// writable finds a table and checks that clients may write to it.
func (c *compiler) writable(name parse.QualifiedName) (*schema.Table, error) {
	t, err := c.table(name)
	if err != nil {
		return nil, err
	}
	if t.Virtual {
		return nil, helenus.Invalid("Modification is not supported by table %s", t.QualifiedName())
	}
	if meta.IsSystemKeyspace(t.Keyspace) && !isDenylist(t) {
		return nil, helenus.Errorf(helenus.CodeUnauthorized, "%s keyspace is not user-modifiable.", t.Keyspace)
	}
	if t.View != nil {
		return nil, helenus.Invalid("Cannot directly modify a materialized view")
	}
	return t, nil
}

// useStatement is USE.
type useStatement struct{ keyspace string }

func (s *useStatement) current(*meta.State) bool { return true }

func (s *useStatement) execute(x *execution) {
	if x.engine.opts.Features.NoUse {
		x.fail(helenus.Invalid("USE statements prohibited. (see use_statements_enabled in cassandra.yaml)"))
		return
	}
	if err := x.checkKeyspaceExists(s.keyspace); err != nil {
		x.fail(err)
		return
	}
	x.req.Session.Keyspace = s.keyspace
	x.req.Result.Kind, x.req.Result.Keyspace = ResultSetKeyspace, s.keyspace
	x.finish()
}

// checkKeyspaceExists checks the keyspace that a client chooses for its session or for one request. Clients match the
// text of the error, which is Cassandra's.
func (ex *execution) checkKeyspaceExists(name string) error {
	if ex.state.Schema.Keyspaces[name] == nil {
		return helenus.Invalid("Keyspace '%s' does not exist", name)
	}
	return nil
}

// functionCalls are the user functions that a statement calls.
type functionCalls struct{ used []expr.Used }

// current reports whether the definitions of all called functions are unchanged in state.
func (c *functionCalls) current(state *meta.State) bool {
	return !slices.ContainsFunc(c.used, func(u expr.Used) bool { return !u.Current(state.Schema) })
}

// costly reports whether the statement calls a user-defined function, which may take a long time.
func (c *functionCalls) costly() bool { return len(c.used) > 0 }
