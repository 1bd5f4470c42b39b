package thrift

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"helenus"
	"helenus/agent/query"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
	"helenus/store/row"
)

// These limit the work of one schema call before any permission has been checked.
const (
	statementsMax = 1000
	checkTimeout  = 30 * time.Second
)

// define runs DDL statements and returns the new schema version. It tries them on a copy of the schema first, so that
// an invalid definition changes nothing.
func (s *session) define(statements ...string) (string, error) {
	if len(statements) > statementsMax {
		return "", helenus.Invalid("A call may define at most %d column families, columns and indexes", statementsMax)
	}
	if err := s.link.Charge(query.CompileBytes([]byte(strings.Join(statements, ";")))); err != nil {
		return "", err
	}
	if len(statements) > 1 {
		ctx, cancel := context.WithTimeout(context.Background(), checkTimeout)
		defer cancel()
		check, err := s.opts.Engine.CheckSchema(ctx, s.state, statements)
		if problem := cmp.Or(check.Errors...); problem != "" || err != nil {
			return "", cmp.Or[error](err, helenus.Invalid("%s", problem))
		}
	}
	for _, text := range statements {
		if _, err := s.executeCQL([]byte(text), compressionNone, One); err != nil {
			return "", err
		}
	}
	return helenus.HostID(s.opts.Metadata.State().SchemaVersion()).String(), nil
}

func qualified(keyspace, name string) string {
	return types.QuoteName(keyspace) + "." + types.QuoteName(name)
}

// defineOn runs a statement that consists of a verb and a table of the session's keyspace.
func (s *session) defineOn(verb, table string) (string, error) {
	keyspace, err := s.keyspace()
	if err != nil {
		return "", err
	}
	return s.define(verb + " " + qualified(keyspace, table))
}

func (s *session) truncate(name string) error {
	_, err := s.defineOn("TRUNCATE TABLE", name)
	return err
}

func (s *session) dropFamily(name string) (string, error) { return s.defineOn("DROP TABLE", name) }

func (s *session) dropKeyspace(name string) (string, error) {
	return s.define("DROP KEYSPACE " + types.QuoteName(name))
}

func (def *KsDef) statement(verb string) (string, error) {
	replication := map[string]string{}
	maps.Copy(replication, def.Options)
	class := strings.TrimPrefix(def.Strategy, locatorPackage)
	replication["class"] = class
	switch {
	case class == "OldNetworkTopologyStrategy":
		return "", unsupported("%s; use NetworkTopologyStrategy", class)
	case class != ring.SimpleName || replication[ring.FactorOption] != "":
	case def.Factor == nil:
		return "", helenus.Invalid("SimpleStrategy requires a replication_factor strategy option.")
	default:
		replication[ring.FactorOption] = fmt.Sprint(*def.Factor)
	}
	return fmt.Sprintf("%s KEYSPACE %s WITH replication = %s AND durable_writes = %t", verb, types.QuoteName(def.Name),
		schema.MapLiteral(replication), def.DurableWrites == nil || *def.DurableWrites), nil
}

func (s *session) addKeyspace(def KsDef) (string, error) {
	create, err := def.statement("CREATE")
	if err != nil {
		return "", err
	}
	statements := []string{create}
	for i := range def.Families {
		f := &def.Families[i]
		if f.Keyspace != def.Name {
			return "", helenus.Invalid("CfDef (%s) had a keyspace definition that did not match KsDef", f.Name)
		}
		more, err := f.create()
		if err != nil {
			return "", err
		}
		statements = append(statements, more...)
	}
	return s.define(statements...)
}

func (s *session) updateKeyspace(def KsDef) (string, error) {
	if len(def.Families) > 0 {
		return "", helenus.Invalid("Keyspace update must not contain any table definitions.")
	}
	alter, err := def.statement("ALTER")
	if err != nil {
		return "", err
	}
	return s.define(alter)
}

func (s *session) addFamily(def CfDef) (string, error) {
	statements, err := def.create()
	if err != nil {
		return "", err
	}
	return s.define(statements...)
}

// shape is the part of a CfDef that decides the columns of its table. Only declared columns have names yet.
type shape struct {
	key, clustering []*schema.Column
	value           *schema.Column
	declared        []*schema.Column // for each of CfDef.Columns
	layout          string           // of the table option schema.Thrift
}

// classBytesMax limits the name of a type.
const classBytesMax = 16 << 10

// classParser parses the types of a CfDef, and keeps the first error.
type classParser struct{ err error }

// simple parses a class that is stored in one column.
func (p *classParser) simple(class, use string) *schema.Column {
	class = cmp.Or(class[:min(len(class), classBytesMax)], "BytesType")
	if inner, old := strings.CutSuffix(class, "(reversed=true)"); old {
		class = "ReversedType(" + inner + ")"
	}
	t, reversed, err := types.ParseClass(strings.TrimSuffix(strings.TrimSuffix(class, "(reversed=false)"), "()"))
	if err != nil || t.Kind == types.Custom {
		p.err = cmp.Or(p.err, unsupported("the type %s as a %s", strings.ReplaceAll(class, marshalPackage, ""), use))
		t = types.Native(types.Blob)
	}
	return &schema.Column{Type: t.Freeze(), Reversed: reversed}
}

// components parses a class that may be a CompositeType.
func (p *classParser) components(class, use string) (out []*schema.Column, composite bool) {
	list, composite := strings.CutPrefix(strings.TrimPrefix(class, marshalPackage), "CompositeType(")
	if !composite || !strings.HasSuffix(list, ")") || len(list) > classBytesMax {
		return []*schema.Column{p.simple(class, use)}, false
	}
	depth, from := 0, 0
	for i, c := range []byte(list) {
		switch {
		case (c == ',' && depth == 0) || i == len(list)-1:
			component := strings.TrimSpace(list[from:i])
			if component == "" {
				p.err = cmp.Or(p.err, error(helenus.Invalid("The %s %s lacks the type of a component", use, class)))
			}
			out = append(out, p.simple(component, "component of a "+use))
			from = i + 1
		case c == '(':
			depth++
		case c == ')':
			depth--
		}
	}
	return out, true
}

func (def *CfDef) shape() (*shape, error) {
	var p classParser
	var composite bool
	h := &shape{value: p.simple(def.Validator, "validator")}
	h.key, composite = p.components(def.KeyValidator, "key validator")
	if composite && len(h.key) == 1 {
		return nil, unsupported("keys of a CompositeType with one component")
	}

	switch {
	case max(len(def.Keyspace), len(def.Name)) > nameBytesMax:
		return nil, helenus.Invalid("The name of the keyspace or column family is too long")
	case len(def.Triggers) > 0:
		return nil, unsupported("triggers")
	case def.ColumnType == "Super":
		h.layout = schema.ThriftSuper
		h.clustering = []*schema.Column{p.simple(def.Comparator, "comparator of super columns"),
			p.simple(def.Subcomparator, "subcomparator")}
	case def.ColumnType != "" && def.ColumnType != "Standard":
		return nil, helenus.Invalid("Invalid column type %s; use Standard or Super", def.ColumnType)
	default:
		h.clustering, composite = p.components(def.Comparator, "comparator")
		if composite {
			h.layout = schema.ThriftComposite
		}
	}

	if len(def.Columns) > 0 && h.layout != "" {
		return nil, unsupported("declared columns (column_metadata) in %s column families", h.layout)
	}
	for _, d := range def.Columns {
		c := p.simple(d.Validator, "validator")
		comparator := h.clustering[0].Type
		c.Name = schema.DeclaredName(comparator, d.Name[:min(len(d.Name), math.MaxUint16)])
		if len(d.Name) == 0 || !slices.Equal(schema.ThriftName(comparator, c.Name), d.Name) {
			return nil, helenus.Invalid("Column name %#.100x is not valid for comparator %s", d.Name, def.Comparator)
		}
		h.declared = append(h.declared, c)
		h.layout = schema.ThriftDeclared
	}
	return h, p.err
}

// nameColumns gives the columns the names that Cassandra does: key, key2, …, column1, column2, … and value.
func (s *shape) nameColumns(keyAlias string) {
	for i, c := range s.key {
		c.Name = cmp.Or(keyAlias, "key")
		if i > 0 {
			c.Name = fmt.Sprint("key", i+1)
		}
		for slices.ContainsFunc(s.declared, func(d *schema.Column) bool { return d.Name == c.Name }) {
			c.Name += "_"
		}
	}
	for i, c := range s.clustering {
		c.Name = fmt.Sprint("column", i+1)
	}
	s.value.Name = "value"
}

func columnName(c *schema.Column) string { return types.QuoteName(c.Name) }

func columnDefinition(c *schema.Column) string { return columnName(c) + " " + c.Type.String() }

func columnOrder(c *schema.Column) string {
	if c.Reversed {
		return columnName(c) + " DESC"
	}
	return columnName(c) + " ASC"
}

func list(format func(*schema.Column) string, columns ...[]*schema.Column) string {
	var texts []string
	for _, c := range slices.Concat(columns...) {
		texts = append(texts, format(c))
	}
	return strings.Join(texts, ", ")
}

// create returns the statements that create a column family and its indexes.
func (def *CfDef) create() ([]string, error) {
	h, err := def.shape()
	if err != nil {
		return nil, err
	}
	with, err := def.options(nil)
	if err != nil {
		return nil, err
	}
	h.nameColumns(def.KeyAlias)
	columns, key := h.declared, "("+list(columnName, h.key)+")"
	option := map[string]string{schema.ThriftLayout: h.layout}
	if len(h.declared) > 0 {
		option[schema.ThriftComparator] = classOf(false, h.clustering...)
		option[schema.ThriftValidator] = classOf(false, h.value)
	} else {
		columns, key = append(slices.Clip(h.clustering), h.value), key+", "+list(columnName, h.clustering)
		with = append(with, "CLUSTERING ORDER BY ("+list(columnOrder, h.clustering)+")")
	}
	if h.layout != "" {
		with = append(with, schema.Thrift+" = "+schema.MapLiteral(option))
	}
	create := fmt.Sprintf("CREATE TABLE %s (%s, PRIMARY KEY (%s)) WITH COMPACT STORAGE AND %s",
		qualified(def.Keyspace, def.Name), list(columnDefinition, h.key, columns), key, strings.Join(with, " AND "))
	indexes, err := def.changeIndexes(h, &family{Table: &schema.Table{}})
	return append([]string{create}, indexes...), err
}

// changeIndexes returns the statements that turn the indexes of f into the indexes that def declares.
func (def *CfDef) changeIndexes(h *shape, f *family) ([]string, error) {
	var drops, creates []string
	for i, d := range def.Columns {
		if old := f.indexOn(h.declared[i].Name); old != nil {
			if d.IndexType != nil && *d.IndexType == indexType(old) && cmp.Or(d.IndexName, old.Name) == old.Name {
				continue
			}
			drops = append(drops, "DROP INDEX "+qualified(def.Keyspace, old.Name))
		}
		switch {
		case d.IndexType == nil:
			continue
		case *d.IndexType != keysIndex:
			return nil, unsupported("CUSTOM and COMPOSITES indexes through Thrift; use KEYS")
		case d.IndexName != "":
			d.IndexName = types.QuoteName(d.IndexName) + " "
		}
		creates = append(creates, fmt.Sprintf("CREATE INDEX %sON %s (%s) USING 'legacy_local_table'", d.IndexName,
			qualified(def.Keyspace, def.Name), columnName(h.declared[i])))
	}
	return append(drops, creates...), nil
}

func (s *session) updateFamily(def CfDef) (string, error) {
	f, err := s.familyIn(def.Keyspace, def.Name)
	if err != nil {
		return "", err
	}

	old := f.describe()
	def.Validator, def.KeyValidator = cmp.Or(def.Validator, old.Validator), cmp.Or(def.KeyValidator, old.KeyValidator)
	h, err := def.shape()
	if err != nil {
		return "", err
	}

	with, badOption := def.options(f.Options.Compaction)
	indexes, badIndex := def.changeIndexes(h, f)
	if err := cmp.Or(h.checkFits(f), badOption, badIndex); err != nil {
		return "", err
	}

	alter := "ALTER TABLE " + qualified(def.Keyspace, def.Name)
	var statements []string
	added := slices.DeleteFunc(h.declared, func(c *schema.Column) bool { return find(f.Statics, c.Name) != nil })
	if len(added) > 0 {
		with = append(with, schema.Thrift+" = "+schema.MapLiteral(map[string]string{schema.ThriftLayout: h.layout}))
		statements = append(statements, alter+" ADD ("+list(columnDefinition, added)+")")
	}
	if key := f.PartitionKey[0]; def.KeyAlias != "" && def.KeyAlias != key.Name {
		statements = append(statements, alter+" RENAME "+columnName(key)+" TO "+types.QuoteName(def.KeyAlias))
	}
	if len(with) > 0 {
		statements = slices.Insert(statements, 0, alter+" WITH "+strings.Join(with, " AND "))
	}

	version, err := s.define(append(statements, indexes...)...)
	if err == nil && len(added) > 0 {
		s.opts.Log.Warn("declared Thrift columns; CQL and indexes see only the values that are written from now on",
			"table", f.QualifiedName(), "columns", list(columnName, added))
	}
	return version, err
}

func find(columns []*schema.Column, name string) *schema.Column {
	if i := slices.IndexFunc(columns, func(c *schema.Column) bool { return c.Name == name }); i >= 0 {
		return columns[i]
	}
	return nil
}

// checkFits returns an error if the stored data of a family could not be read with the shape s.
func (s *shape) checkFits(f *family) error {
	sameType := func(a, b *schema.Column) bool { return a.Type.Equal(b.Type) }
	sameOrder := func(a, b *schema.Column) bool { return sameType(a, b) && a.Reversed == b.Reversed }
	switch {
	case f.super != (s.layout == schema.ThriftSuper), f.composite != (s.layout == schema.ThriftComposite),
		!slices.EqualFunc(s.clustering, f.Clustering, sameOrder):
		return helenus.Invalid("The column type and the comparators of %s cannot be changed", f.Name)
	case !slices.EqualFunc(s.key, f.PartitionKey, sameType), !sameType(s.value, f.value):
		return unsupported("changing the key_validation_class or default_validation_class of %s", f.Name)
	}
	for _, old := range f.declaredIn(row.AllRows()) {
		switch c := find(s.declared, old.Name); {
		case c == nil:
			return unsupported("removing column %q from column_metadata, which would delete its values; keep it, or "+
				"use ALTER TABLE DROP", old.name)
		case !sameType(c, old.Column):
			return unsupported("changing the validation_class of column %q", old.name)
		}
	}
	return nil
}

type cachingMode struct{ keys, rows bool }

// cachingModes are the values of CfDef.Caching.
var cachingModes = map[string]cachingMode{
	"NONE": {}, "KEYS_ONLY": {keys: true}, "ROWS_ONLY": {rows: true}, "ALL": {keys: true, rows: true},
}

// options returns the table options that def sets, as CQL. compaction is the table's current option, if it exists.
func (def *CfDef) options(compaction map[string]string) (with []string, _ error) {
	for name, n := range map[string]*int32{"gc_grace_seconds": def.GCGraceSeconds,
		"default_time_to_live": def.DefaultTTLSeconds, "memtable_flush_period_in_ms": def.FlushPeriodMillis,
		"min_index_interval": def.MinIndexInterval, "max_index_interval": def.MaxIndexInterval} {
		if n != nil {
			with = append(with, fmt.Sprint(name, " = ", *n))
		}
	}
	if def.BloomFilterFPChance != nil {
		with = append(with, fmt.Sprint("bloom_filter_fp_chance = ", *def.BloomFilterFPChance))
	}
	if def.Comment != nil {
		with = append(with, "comment = "+schema.Literal(*def.Comment))
	}
	if def.SpeculativeRetry != "" {
		with = append(with, "speculative_retry = "+schema.Literal(def.SpeculativeRetry))
	}
	caching, err := def.caching()
	for name, m := range map[string]map[string]string{"caching": caching, "compression": def.Compression,
		"compaction": def.compaction(compaction)} {
		if len(m) > 0 {
			with = append(with, name+" = "+schema.MapLiteral(m))
		}
	}
	slices.Sort(with)
	return with, err
}

// caching converts def.Caching to the table option of that name. It returns nil if def does not set it.
func (def *CfDef) caching() (map[string]string, error) {
	if def.Caching == "" {
		return nil, nil
	}
	mode, known := cachingModes[strings.ToUpper(def.Caching)]
	if !known {
		return nil, helenus.Invalid("Invalid value %s for caching; use ALL, KEYS_ONLY, ROWS_ONLY or NONE", def.Caching)
	}
	option := map[string]string{"keys": "NONE", "rows_per_partition": "NONE"}
	if mode.keys {
		option["keys"] = "ALL"
	}
	if mode.rows {
		option["rows_per_partition"] = cmp.Or(def.CellsToCache, "ALL")
	}
	return option, nil
}

func (def *CfDef) compaction(current map[string]string) map[string]string {
	option := map[string]string{}
	if def.Compaction == "" {
		maps.Copy(option, current)
	}
	maps.Copy(option, def.CompactionOptions)
	for name, n := range map[string]*int32{"min_threshold": def.MinThreshold, "max_threshold": def.MaxThreshold} {
		if n != nil && *n != 0 { // Hector sends zeros unless they are set
			option[name] = fmt.Sprint(*n)
		}
	}
	if len(option) > 0 || def.Compaction != "" {
		option["class"] = cmp.Or(def.Compaction, option["class"], "SizeTieredCompactionStrategy")
	}
	return option
}
