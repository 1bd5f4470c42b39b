package query

import (
	"cmp"
	"strings"

	"helenus"
	"helenus/agent/security/auth"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/meta/ddl"
)

func (ex *execution) access() *sessionAccess { return ex.engine.access(ex.req.Session, ex.state) }

// access returns what a session may do under some metadata. It caches the result in the Session.
func (e *Engine) access(s *Session, state *meta.State) *sessionAccess {
	a := s.access.Load()
	g := e.opts.Auth
	if a == nil || !a.rights.ValidFor(state.Roles) {
		a = &sessionAccess{rights: g.Rights(state.Roles, s.User),
			refusedErr: g.Check(state.Roles, s.Principal, s.Client.Addr())}
		if registry := e.opts.Statements; registry != nil {
			a.role = registry.Role(s.User, uint64(s.Generation()))
		}
		s.access.Store(a)
	}
	return a
}

// rights returns the permissions of the session's role.
func (ex *execution) rights() *auth.Rights { return ex.access().rights }

// checkAccess returns an error if the session's role may not use this node from its address. It precedes planning,
// whose errors describe the schema.
func (ex *execution) checkAccess() error {
	if ex.engine.opts.Auth == nil {
		return nil
	}
	return ex.access().refusedErr
}

// Admits reports whether a session's role may use this node from its address. If not, all its requests fail.
func (e *Engine) Admits(s *Session, state *meta.State) bool {
	return e.opts.Auth == nil || e.access(s, state).refusedErr == nil
}

// checkLoginAndPermissions returns an error if the session's role may not run a statement.
// Every execution checks again, so that a REVOKE also works for open connections and
// prepared statements.
func (ex *execution) checkLoginAndPermissions(s statement) error {
	g := ex.engine.opts.Auth
	switch {
	case g == nil && showsHashes(s):
		return anonymous()
	case g == nil:
		return nil
	}
	if err := g.CheckCurrent(); err != nil && needsPermission(s) {
		return err
	}

	switch a := ex.access(); {
	case a.refusedErr != nil:
		return a.refusedErr
	case showsStatements(s) && !a.rights.Superuser():
		return unauthorized("Only superusers can read system.prepared_statements")
	case g.Authorizes():
		return ex.checkPermissions(s)
	case showsHashes(s) && !a.rights.Superuser():
		return ex.errNoPermission(meta.MaySelect, meta.TableResource("system_auth", "roles"))
	}
	return nil
}

// needsPermission reports whether there can be a role that may not run a statement. The other statements are all that a
// driver needs to connect.
func needsPermission(s statement) bool {
	switch s := s.(type) {
	case *selectPlan:
		return !isOpen(s.Table)
	case *useStatement, *description, noOperation:
		return false
	}
	return true
}

// showsHashes reports whether a statement reads system_auth.roles, which holds the password hashes. If the node has no
// authorizer, only superusers may read that table.
func showsHashes(s statement) bool {
	p, ok := s.(*selectPlan)
	return ok && p.Table.Keyspace == "system_auth" && p.Table.Name == "roles"
}

// showsStatements reports whether a statement reads system.prepared_statements. No grant suffices for that table: the
// literals of other roles' statements can be data of any table, including masked columns. To hide the literals would
// not be enough, because whoever knows a statement's ID can get its text from a trace.
func showsStatements(s statement) bool {
	p, ok := s.(*selectPlan)
	return ok && p.Table.Keyspace == "system" && p.Table.Name == "prepared_statements"
}

// checkPermissions checks the permissions that a statement needs. Any kind of statement that it does not handle
// explicitly requires a superuser.
func (ex *execution) checkPermissions(s statement) error {
	switch s := s.(type) {
	case *selectPlan:
		err := ex.checkTablePermission(meta.MaySelect, ex.grantedOn(meta.MaySelect, s.Table))
		if err == nil {
			err = ex.checkFunctionPermissions(&s.functionCalls)
		}
		ex.limitToOwnRows(s.Table)
		return cmp.Or(err, ex.checkMaskedColumns(s.Table, s.testsColumn))
	case *modifyPlan:
		err := ex.checkTablePermission(meta.MayModify, s.table)
		if err == nil && s.conditional() { // its result reveals existing values
			err = cmp.Or(
				ex.checkTablePermission(meta.MaySelect, s.table),
				ex.checkMaskedColumns(s.table, s.testsColumn),
			)
		}
		return cmp.Or(err, ex.checkFunctionPermissions(&s.functionCalls))
	case *batchPlan:
		for _, item := range s.items {
			if err := ex.checkPermissions(item.plan); err != nil {
				return err
			}
		}
		return nil
	case *cellsRun:
		return s.checkPermissions()
	case *truncation:
		return ex.checkTablePermission(meta.MayModify, s.table)
	case *definition:
		p, on := s.Permission(ex.state)
		if err := ex.state.Guard(p, on); err != nil && s.Function == "" {
			return err
		}
		for _, f := range s.Executes {
			if err := ex.checkPermission(meta.MayExecute, f); err != nil {
				return err
			}
		}

		if s.Missing(ex.state) {
			return nil // definition.execute checks it if the statement has an effect after all
		}
		err := ex.checkPermission(p, on)
		for _, t := range s.MaskedTables(ex.state) {
			err = cmp.Or(err, ex.checkPermission(meta.MayAlter, t))
		}
		if err == nil && s.AttachesUserMask && !ex.rights().Superuser() {
			return unauthorized("Only superusers can attach a mask that uses a user-defined function")
		}
		return err
	case *useStatement, *description, noOperation, roleStatement: // a roleStatement authorizes itself
		return nil
	}

	if !ex.rights().Superuser() {
		return unauthorized("Only superusers can run this statement")
	}
	return nil
}

func unauthorized(format string, args ...any) error {
	return helenus.Errorf(helenus.CodeUnauthorized, format, args...)
}

func anonymous() error {
	return unauthorized("You have to be logged in and not anonymous to perform this request")
}

func (ex *execution) checkTablePermission(p meta.Permissions, t *schema.Table) error {
	if ex.rights().MayTable(p, t.Keyspace, t.Name) || (p == meta.MaySelect && isOpen(t)) {
		return nil
	}
	return ex.checkPermission(p, meta.TableResource(t.Keyspace, t.Name))
}

// grantedOn returns the table on which permission p must be checked. As in Cassandra, a view inherits the grants of its
// base table; a grant on the view itself also suffices.
func (ex *execution) grantedOn(p meta.Permissions, t *schema.Table) *schema.Table {
	if t.View == nil || ex.rights().MayTable(p, t.Keyspace, t.Name) {
		return t
	}
	return cmp.Or(ex.state.Schema.Table(t.View.Base), t)
}

// isOpen reports whether everybody may read a table. These are the system tables that drivers and cqlsh need, and
// the tables in which a role sees only its own rows; see limitToOwnRows.
func isOpen(t *schema.Table) bool {
	switch t.Keyspace {
	case "system_views":
		return isStatementsView(t)
	case "system_schema", "system_virtual_schema", "system_traces":
		return true
	case "system":
		switch t.Name {
		case "local", "peers", "peers_v2", "size_estimates", "table_estimates":
			return true
		}
	}
	return false
}

// checkPermission returns an error if the session's role lacks a permission.
func (ex *execution) checkPermission(p meta.Permissions, on meta.Resource) error {
	if ex.rights().May(p, on) {
		return nil
	}
	return ex.errNoPermission(p, on)
}

func (ex *execution) errNoPermission(p meta.Permissions, on meta.Resource) error {
	return unauthorized("User %s has no %s permission on %s or any of its parents", ex.req.Session.User, p, on)
}

// owned wraps a CREATE so that the session's role gets all permissions on the new object.
func (ex *execution) owned(c meta.Change) meta.Change {
	if g := ex.engine.opts.Auth; g == nil || !g.Authorizes() {
		return c
	}
	switch c.(type) {
	case ddl.CreateKeyspace, ddl.CreateTable, meta.CreateRole, ddl.CopyTable, ddl.CreateFunction, ddl.CreateAggregate:
		return meta.Creation{By: ex.req.Session.User, Change: c}
	}
	return c
}

// checkMaskedColumns sets ex.Masked unless the session's role may see the unmasked values of a table. Without UNMASK or
// SELECT_MASKED it rejects a statement that tests a masked column, because repeated tests would reveal the value.
func (ex *execution) checkMaskedColumns(t *schema.Table, tests func(*schema.Column) bool) error {
	if !t.HasMasks {
		return nil
	}
	may := func(p meta.Permissions) bool { return ex.rights().MayTable(p, t.Keyspace, ex.grantedOn(p, t).Name) }
	if may(meta.MayUnmask) {
		return nil
	}
	ex.Masked = true
	columns := t.AllColumns()
	if err := ex.Steps(len(columns)); err != nil { // a batch comes here for each statement
		return err
	}
	var names []string
	for _, col := range columns {
		if col.Mask != nil && tests(col) {
			names = append(names, col.Name)
		}
	}
	if len(names) == 0 || may(meta.MaySelectMasked) {
		return nil
	}
	return unauthorized("User %s has no UNMASK nor SELECT_MASKED permission on table %s, cannot query masked "+
		"columns [%s]", ex.req.Session.User, t.QualifiedName(), strings.Join(names, ", "))
}

// testsColumn reports whether the statement compares a column with values that the client chooses.
func (p *selectPlan) testsColumn(col *schema.Column) bool {
	return p.where.looksAt(col) || (p.nearest != nil && p.nearest.column == col)
}

// testsColumn reports whether the result of a conditional statement depends on a column. That includes the primary key,
// since the result shows whether the row exists.
func (p *modifyPlan) testsColumn(col *schema.Column) bool {
	return p.where.looksAt(col) || p.tested[col]
}

// checkFunctionPermissions returns an error if the session's role may not execute one of
// the functions.
func (ex *execution) checkFunctionPermissions(p *functionCalls) error {
	for i := range p.used {
		if p.used[i].Mask {
			continue
		}
		on := meta.Resource("")
		if f := p.used[i].Function; f != nil {
			on = meta.FunctionResource(f.Keyspace, f.Name, f.Args)
		} else if a := p.used[i].Aggregate; a != nil {
			on = meta.FunctionResource(a.Keyspace, a.Name, a.Args)
		}
		if err := ex.checkPermission(meta.MayExecute, on); err != nil {
			return err
		}
	}
	return nil
}
