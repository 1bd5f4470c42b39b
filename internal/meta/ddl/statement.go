package ddl

import (
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
)

// Property is one `name = value` pair of a WITH clause. The value is in Map if IsMap is set, and otherwise in Text.
// Values are not parsed yet: each is a string literal without its quotes, or a number or word exactly as written.
type Property struct {
	Name  string
	Text  string
	IsMap bool
	Map   map[string]string
}

// CreateKeyspace is CREATE KEYSPACE.
type CreateKeyspace struct {
	Name        string
	IfNotExists bool
	Properties  []Property
}

// AlterKeyspace is ALTER KEYSPACE.
type AlterKeyspace struct {
	Name       string
	IfExists   bool
	Properties []Property
}

// DropKeyspace is DROP KEYSPACE.
type DropKeyspace struct {
	Name     string
	IfExists bool
	Millis   int64 `cbor:",omitzero"` // the proposer's time; see meta.Drop
}

// ColumnDef is a column of CREATE TABLE and ALTER TABLE ADD.
type ColumnDef struct {
	Name   string
	Type   *types.Type
	Static bool
}

// Order is one term of CLUSTERING ORDER BY.
type Order struct {
	Column     string
	Descending bool
}

// CreateTable is CREATE TABLE. KeyClauses is the number of PRIMARY KEY clauses in the statement; Apply returns an error
// unless it is 1.
type CreateTable struct {
	Keyspace     string
	Name         string
	ID           schema.TableID // chosen by the proposer; the property `id` overrides it
	IfNotExists  bool
	Columns      []ColumnDef
	PartitionKey []string
	Clustering   []string
	KeyClauses   int
	Order        []Order
	Properties   []Property
	Compact      bool         // WITH COMPACT STORAGE
	Rules        []ColumnRule // the masks and checks of the columns that have any
}

// AddColumns is ALTER TABLE ADD.
type AddColumns struct {
	Keyspace    string
	Table       string
	IfExists    bool // IF EXISTS, for the table
	IfNotExists bool // IF NOT EXISTS, for the columns
	Columns     []ColumnDef
	Rules       []ColumnRule // the masks and checks of the columns that have any
}

// DropColumns is ALTER TABLE DROP.
type DropColumns struct {
	Keyspace       string
	Table          string
	IfExists       bool // IF EXISTS, for the table
	IfColumnExists bool
	Names          []string
	Micros         int64 // USING TIMESTAMP, or the proposer's current time
}

// Rename is one `from TO to`.
type Rename struct{ From, To string }

// RenameColumns is ALTER TABLE RENAME.
type RenameColumns struct {
	Keyspace       string
	Table          string
	IfExists       bool
	IfColumnExists bool
	Renames        []Rename
}

// AlterTableOptions is ALTER TABLE WITH.
type AlterTableOptions struct {
	Keyspace   string
	Table      string
	IfExists   bool
	Properties []Property
	// PurgedBefore raises schema.Table.PurgedBefore. It needs feature level 2.
	PurgedBefore int64 `cbor:",omitzero"`
}

// DropTable is DROP TABLE.
type DropTable struct {
	Keyspace string
	Name     string
	IfExists bool
	Millis   int64 `cbor:",omitzero"` // the proposer's time; see meta.Drop
}

// CreateType is CREATE TYPE.
type CreateType struct {
	Keyspace    string
	Name        string
	IfNotExists bool
	Fields      []ColumnDef // Static is ignored
}

// AddField is ALTER TYPE ADD.
type AddField struct {
	Keyspace    string
	Type        string
	IfExists    bool // IF EXISTS, for the type
	IfNotExists bool // IF NOT EXISTS, for the field
	Field       ColumnDef
}

// RenameFields is ALTER TYPE RENAME.
type RenameFields struct {
	Keyspace      string
	Type          string
	IfExists      bool
	IfFieldExists bool
	Renames       []Rename
}

// DropType is DROP TYPE.
type DropType struct {
	Keyspace string
	Name     string
	IfExists bool
}

// Kind implements Statement.
func (CreateKeyspace) Kind() string { return "create_keyspace" }

// Kind implements Statement.
func (AlterKeyspace) Kind() string { return "alter_keyspace" }

// Kind implements Statement.
func (DropKeyspace) Kind() string { return "drop_keyspace" }

// Kind implements Statement.
func (CreateTable) Kind() string { return "create_table" }

// Kind implements Statement.
func (AddColumns) Kind() string { return "add_columns" }

// Kind implements Statement.
func (DropColumns) Kind() string { return "drop_columns" }

// Kind implements Statement.
func (RenameColumns) Kind() string { return "rename_columns" }

// Kind implements Statement.
func (AlterTableOptions) Kind() string { return "alter_table_options" }

// Kind implements Statement.
func (DropTable) Kind() string { return "drop_table" }

// Kind implements Statement.
func (CreateType) Kind() string { return "create_type" }

// Kind implements Statement.
func (AddField) Kind() string { return "add_field" }

// Kind implements Statement.
func (RenameFields) Kind() string { return "rename_fields" }

// Kind implements Statement.
func (DropType) Kind() string { return "drop_type" }
