package query

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/agent/security/audit"
	"helenus/internal/assert"
	"helenus/internal/cql/parse"
)

// auditTrail is what an execution keeps for the audit log.
//
// While the optional log is off, a request only checks two flags. Role changes, drops and unauthorized statements are
// recorded even then, but a record is built only after a request has turned out to be one of these.
type auditTrail struct {
	on       bool   // the request is recorded when it ends
	admitted bool   // the optional log has space for the records
	running  bool   // the request has passed all checks, and entries is complete
	change   bool   // the request is an authorized change of roles or permissions, a DROP or a TRUNCATE
	keyspace string // the default keyspace; a later USE may change the session's
	entries  []auditEntry
	batch    [8]byte
	release  func() // ends the reservation of checkAllowance; nil if there is none

	logsQueries bool // the request goes to the full query log
	statements  []loggedStatement
}

// auditEntry describes one statement. It contains no passwords.
type auditEntry struct {
	kind                       audit.Type
	keyspace, scope, operation string
	repeats                    int // further identical statements in the same batch
}

// beginAudit may wait for space in the audit log's queue, which slows down the client.
func (ex *execution) beginAudit() {
	a, log := &ex.audit, ex.engine.opts.Audit
	a.on, a.keyspace = log.Enabled(), ex.keyspace()
	a.admitted = !a.on || log.Admit()
	a.running = false
	a.change = false
	a.logsQueries = log.LogsQueries()
	a.statements = nil // the request may have been started again
	if len(a.entries) == 0 {
		return
	}
	clear(a.entries) // they may refer to the text of a large statement
	a.entries = a.entries[:0]
	if cap(a.entries) > keptMax/64 {
		a.entries = nil
	}
}

// auditText notes a statement that the request has compiled.
func (ex *execution) auditText(tree parse.Statement, text string) {
	if a := &ex.audit; a.on {
		a.entries = appendAuditEntries(a.entries, tree, a.keyspace, text)
	}
}

// auditPrepared notes a prepared statement that the request uses.
func (ex *execution) auditPrepared(p *Prepared) {
	if ex.audit.on {
		ex.audit.addPrepared(p)
	}
	ex.noteForQueryLog(p.text, p.keyspace, p.Params)
}

func (a *auditTrail) addPrepared(p *Prepared) {
	entries := p.audited.Load()
	if entries == nil {
		tree, _ := parse.Parse(p.text) // it has been parsed before
		entries = new(appendAuditEntries(nil, tree, p.keyspace, p.text))
		p.audited.Store(entries)
	}
	// A batch often repeats a few prepared statements many times. Without their values, the records would be identical.
	const lookBack = 16
	for i := max(0, len(a.entries)-lookBack); i < len(a.entries) && len(*entries) == 1; i++ {
		e, next := &a.entries[i], &(*entries)[0]
		if e.operation == next.operation && e.keyspace == next.keyspace {
			e.repeats++
			return
		}
	}
	a.entries = append(a.entries, *entries...)
}

// auditBatchFrame notes a BATCH frame, before its statements.
func (ex *execution) auditBatchFrame() {
	if a := &ex.audit; a.on {
		a.entries = append(a.entries, batchEntry(len(ex.req.Batch)))
	}
}

// dropEntry describes the compiler's statement if it is a DROP or a TRUNCATE, and is nil otherwise. The text has no
// comments, which could hold secrets or pad the record.
func (c *compiler) dropEntry() *auditEntry {
	e := classify(c.tree, c.Keyspace)
	if !e.kind.IsDrop() {
		return nil
	}
	e.operation = parse.HideValues(c.text)
	return &e
}

// checkAllowance returns an error if the session's role has filled its share of the security log that takes e. Without
// authentication every client controls the cluster, as a superuser does, so there is nobody to protect.
func (ex *execution) checkAllowance(e auditEntry) error {
	if ex.engine.opts.Auth == nil || ex.rights().Superuser() {
		return nil
	}
	ex.audit.endReservation() // the request may have been started again
	release, err := ex.engine.opts.Audit.Reserve(e.kind, ex.auditUser())
	if err != nil {
		return helenus.Errorf(helenus.CodeOverloaded, "Role %v", err)
	}
	ex.audit.release = release
	return nil
}

func (a *auditTrail) endReservation() {
	if a.release != nil {
		a.release()
		a.release = nil
	}
}

// auditDrop is auditChange for a DROP or a TRUNCATE. If it returns an error, the statement must not run. It does
// nothing if e is nil.
func (ex *execution) auditDrop(e *auditEntry) error {
	if e == nil {
		return nil
	}
	if err := ex.checkAllowance(*e); err != nil {
		return err
	}
	ex.auditChange(*e)
	return nil
}

// auditChange makes the request record a change in a security log, whether or not the optional log is on. The request
// must then finish on a goroutine that may block.
func (ex *execution) auditChange(e auditEntry) {
	a := &ex.audit
	a.entries = append(a.entries[:0], e)
	a.on = true
	a.running = true
	a.change = true
}

// checkAuditable is the last check before a request takes effect. It fails if the request's records would be lost.
func (ex *execution) checkAuditable() error {
	a := &ex.audit
	if !a.admitted && slices.ContainsFunc(a.entries, ex.needsOptionalLog) {
		return helenus.Errorf(helenus.CodeOverloaded, "This node cannot write its audit log because the disk is full "+
			"or slow, and audit_logging_options has block: true. Free disk space, or run ctl disableauditlog")
	}
	a.running = true
	return nil
}

func (ex *execution) needsOptionalLog(e auditEntry) bool {
	return ex.engine.opts.Audit.Needs(ex.auditType(e), ex.auditUser(), e.keyspace)
}

func (ex *execution) auditType(e auditEntry) audit.Type {
	if ex.req.Verb == VerbPrepare {
		return audit.PrepareStatement
	}
	return e.kind
}

func (ex *execution) auditUser() string { return cmp.Or(ex.req.Session.User, "anonymous") }

// endAudit records a request that has ended with err, which may be nil.
func (ex *execution) endAudit(err *helenus.Error) {
	a, log := &ex.audit, ex.engine.opts.Audit
	defer a.endReservation()
	unauthorized := err != nil && err.Code == helenus.CodeUnauthorized
	if log == nil || (!a.on && !unauthorized) {
		return
	}

	r := audit.Record{Type: audit.RequestFailure, User: ex.auditUser(), Source: ex.req.Session.Client}
	if err != nil {
		r.Error = errorKind(err.Code) // the message may quote bound values
	}
	if unauthorized {
		r.Type, r.Error = audit.UnauthorizedAttempt, err.Message
	}

	if unauthorized || !a.running {
		if unauthorized || a.admitted {
			e := ex.rejectedEntry()
			r.Keyspace = e.keyspace
			r.Scope = e.scope
			r.Operation = e.operation
			log.Record(r)
		}
		return
	}

	if len(a.entries) > 1 {
		ex.engine.opts.Rand(a.batch[:])
		r.Batch = a.batch
	}
	for _, e := range a.entries {
		if err == nil || (a.change && mayHaveCommitted(err)) {
			r.Type = ex.auditType(e)
		}
		r.Keyspace = e.keyspace
		r.Scope = e.scope
		r.Operation = e.operation
		r.Count = 0
		if e.repeats > 0 {
			r.Count = 1 + e.repeats
		}
		log.Record(r)
	}
}

// rejectedEntry describes a request that was not allowed to run. Its text is parsed again, so that requests need not
// keep their syntax trees. Literals are hidden: a mistyped statement may have a secret anywhere.
func (ex *execution) rejectedEntry() (e auditEntry) {
	var panicErr error
	defer assert.Recover(&panicErr) // the parser may be what has failed, and the client still needs its response
	text, keyspace := ex.req.Text, ex.audit.keyspace
	switch ex.req.Verb {
	case VerbBatch:
		return batchEntry(len(ex.req.Batch))
	case VerbCells:
		return ex.req.Cells.auditEntry(text, ex.req.Cells.firstTable())
	case VerbExecute:
		p := ex.engine.prepared.get(ex.req.ID)
		if p == nil {
			return auditEntry{
				operation: "prepared statement " + hex.EncodeToString(ex.req.ID[:min(16, len(ex.req.ID))]),
			}
		}
		text, keyspace = p.text, p.keyspace
	}
	tree, err := parse.Parse(text)
	if _, unsupported := tree.(*parse.Unsupported); err != nil || unsupported {
		return auditEntry{operation: parse.HideUnparsed(text)}
	}
	if e = classify(tree, keyspace); e.operation == "" {
		e.operation = parse.HideValues(text)
	}
	return e
}

// mayHaveCommitted reports whether a metadata change that failed with err may nevertheless take effect.
func mayHaveCommitted(err *helenus.Error) bool {
	switch err.Code {
	case helenus.CodeInvalid, helenus.CodeConfig, helenus.CodeAlreadyExists, helenus.CodeOverloaded:
		return false
	}
	return true
}

func errorKind(code helenus.ErrorCode) string {
	switch code {
	case helenus.CodeSyntax:
		return "syntax error"
	case helenus.CodeInvalid, helenus.CodeConfig, helenus.CodeProtocol:
		return "invalid request"
	case helenus.CodeAlreadyExists:
		return "already exists"
	case helenus.CodeUnprepared:
		return "not prepared"
	case helenus.CodeUnavailable, helenus.CodeBootstrapping:
		return "unavailable"
	case helenus.CodeOverloaded:
		return "overloaded"
	case helenus.CodeReadTimeout, helenus.CodeWriteTimeout, helenus.CodeCASUnknown:
		return "timeout"
	case helenus.CodeReadFailure, helenus.CodeWriteFailure, helenus.CodeTruncate:
		return "replica failure"
	case helenus.CodeFunctionFailure:
		return "function failure"
	}
	return "server error"
}

func batchEntry(statements int) auditEntry {
	return auditEntry{kind: audit.Batch, operation: "BATCH of " + strconv.Itoa(statements) + " statements"}
}

// appendAuditEntries describes a statement that was parsed from text. Each statement of a batch gets its own entry, so
// that a batch cannot evade a keyspace filter.
func appendAuditEntries(dst []auditEntry, tree parse.Statement, keyspace, text string) []auditEntry {
	if b, ok := tree.(*parse.Batch); ok {
		dst = append(dst, batchEntry(len(b.Statements)))
		for _, s := range b.Statements {
			dst = appendAuditEntries(dst, s, keyspace, parse.StatementString(s))
		}
		return dst
	}
	e := classify(tree, keyspace)
	switch {
	case e.operation != "":
	case len(text) > audit.OperationBytesMax || mentionsPassword(text):
		// Truncation alone would let a client hide its statement behind a long comment or literal.
		e.operation = parse.HideValues(text)
	default:
		e.operation = text
	}
	return append(dst, e)
}

// mentionsPassword reports whether a statement's text may contain a password or a password hash, either as the value of
// a column or in a comment.
func mentionsPassword(text string) bool {
	const password, hash = "password", "salted_hash"
	for i := 0; i+len(password) <= len(text); i++ {
		switch rest := text[i:]; rest[0] | 0x20 {
		case password[0]:
			if strings.EqualFold(rest[:len(password)], password) {
				return true
			}
		case hash[0]:
			if len(rest) >= len(hash) && strings.EqualFold(rest[:len(hash)], hash) {
				return true
			}
		}
	}
	return false
}

// classify returns the type of a statement and the object that it concerns. For statements about roles, it also sets
// the text to record. That text is generated from the syntax tree, so it has no comments, and the password can be
// hidden without cutting off the options that follow it.
func classify(tree parse.Statement, keyspace string) auditEntry {
	on := func(kind audit.Type, name parse.QualifiedName) auditEntry {
		return auditEntry{kind: kind, keyspace: cmp.Or(name.Keyspace, keyspace), scope: name.Name}
	}
	switch s := tree.(type) {
	case *parse.Select:
		return on(audit.Select, s.From)
	case *parse.Insert:
		return on(audit.Update, s.Into)
	case *parse.Update:
		return on(audit.Update, s.Table)
	case *parse.Delete:
		return on(audit.Delete, s.From)
	case *parse.Batch:
		return auditEntry{kind: audit.Batch}
	case *parse.Truncate:
		return on(audit.Truncate, s.Table)
	case *parse.Use:
		return auditEntry{kind: audit.UseKeyspace, keyspace: s.Keyspace}
	case *parse.Describe:
		return auditEntry{kind: audit.Describe}
	case *parse.CreateKeyspace:
		return auditEntry{kind: audit.CreateKeyspace, keyspace: s.Name}
	case *parse.AlterKeyspace:
		return auditEntry{kind: audit.AlterKeyspace, keyspace: s.Name}
	case *parse.DropKeyspace:
		return auditEntry{kind: audit.DropKeyspace, keyspace: s.Name}
	case *parse.CreateTable:
		return on(audit.CreateTable, s.Table)
	case *parse.AlterTable:
		return on(audit.AlterTable, s.Table)
	case *parse.DropTable:
		return on(audit.DropTable, s.Table)
	case *parse.CreateType:
		return on(audit.CreateType, s.Name)
	case *parse.AlterType:
		return on(audit.AlterType, s.Name)
	case *parse.DropType:
		return on(audit.DropType, s.Name)
	case *parse.CreateView:
		return on(audit.CreateView, parse.QualifiedName{
			Keyspace: cmp.Or(s.View.Table.Keyspace, s.Select.From.Keyspace), Name: s.View.Table.Name})
	case *parse.AlterView:
		return on(audit.AlterView, s.Name)
	case *parse.CreateIndex:
		return on(audit.CreateIndex, parse.QualifiedName{Keyspace: s.Table.Keyspace, Name: s.Name})
	case *parse.DropIndex:
		return on(audit.DropIndex, s.Name)
	case *parse.CreateFunction:
		return on(audit.CreateFunction, s.Name)
	case *parse.CreateAggregate:
		return on(audit.CreateAggregate, s.Name)
	case *parse.DropObject:
		switch s.Kind {
		case "FUNCTION":
			return on(audit.DropFunction, s.Name)
		case "AGGREGATE":
			return on(audit.DropAggregate, s.Name)
		case "TRIGGER":
			return on(audit.DropTrigger, s.On)
		}
		return on(audit.DropView, s.Name)
	case *parse.Annotation:
		switch s.On {
		case "KEYSPACE":
			return auditEntry{kind: audit.AlterKeyspace, keyspace: s.Name.Keyspace}
		case "TYPE", "FIELD":
			return on(audit.AlterType, s.Name)
		}
		return on(audit.AlterTable, s.Name)
	}
	return classifyRoles(tree, keyspace)
}

func classifyRoles(tree parse.Statement, keyspace string) auditEntry {
	about := func(role string, kind audit.Type) auditEntry {
		return auditEntry{kind: kind, scope: role, operation: parse.StatementString(tree)}
	}
	either := func(second bool, a, b audit.Type) audit.Type {
		if second {
			return b
		}
		return a
	}

	switch s := tree.(type) {
	case *parse.Role:
		tree = s.WithoutPassword()
		return about(s.Name, either(s.Alter, audit.CreateRole, audit.AlterRole))
	case *parse.DropRole:
		return about(s.Name, audit.DropRole)
	case *parse.GrantRole:
		return about(s.Grantee, either(s.Revoke, audit.Grant, audit.Revoke))
	case *parse.GrantPermission:
		tree = withoutRepeats(s)
		e := about(s.Grantee, either(s.Revoke, audit.Grant, audit.Revoke))
		e.keyspace = s.Resource.Name.Keyspace
		if kind := s.Resource.Kind; kind == parse.TableResource || kind == parse.FunctionResource {
			e.keyspace = cmp.Or(e.keyspace, keyspace)
		}
		return e
	case *parse.AddIdentity:
		return about(s.Role, audit.CreateIdentity)
	case *parse.DropIdentity:
		return about("", audit.DropIdentity)
	case *parse.ListRoles:
		return about(s.Of, either(s.Users, audit.ListRoles, audit.ListUsers))
	case *parse.ListPermissions:
		return about(s.Of, audit.ListPermissions)
	}
	// Only unsupported statements get here, and those never run.
	return auditEntry{kind: audit.RequestFailure}
}

// withoutRepeats returns a GRANT or REVOKE that names each permission once. Otherwise a client could pad its record
// until the resource and the role are cut off.
func withoutRepeats(s *parse.GrantPermission) *parse.GrantPermission {
	short := *s
	short.Permissions = nil
	for _, p := range s.Permissions {
		if !slices.Contains(short.Permissions, p) {
			short.Permissions = append(short.Permissions, p)
		}
	}
	return &short
}
