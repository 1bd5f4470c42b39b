package parse

// Property is one `name = value` of WITH. The value is a Constant, or a map if IsMap is set. Name is lower case unless
// it was quoted.
type Property struct {
	Name  string
	Value Constant // kind Keyword for a bare word
	IsMap bool
	Map   []PropertyEntry
}

// PropertyEntry is one entry of a property's map.
type PropertyEntry struct {
	Key   Constant
	Value Constant
}

// CreateKeyspace is CREATE KEYSPACE (or SCHEMA).
type CreateKeyspace struct {
	noMarkers
	Name        string
	IfNotExists bool
	Properties  []Property
}

// AlterKeyspace is ALTER KEYSPACE.
type AlterKeyspace struct {
	noMarkers
	Name       string
	IfExists   bool
	Properties []Property
}

// DropKeyspace is DROP KEYSPACE.
type DropKeyspace struct {
	noMarkers
	Name     string
	IfExists bool
}

// ColumnDef is one column of CREATE TABLE or ALTER TABLE ADD. Masked is set for MASKED WITH; Mask is then the function,
// or nil for DEFAULT.
type ColumnDef struct {
	Name       string
	Type       TypeExpr
	Static     bool
	PrimaryKey bool // declared with an inline PRIMARY KEY
	Masked     bool
	Mask       *Call
	Checks     []Check
}

// Check is one condition of a column's CHECK constraint.
type Check struct {
	// Left is the left side of the condition. If Function is false, it is the column's name. Otherwise it names a
	// function of the column's value: LENGTH, OCTET_LENGTH, REGEXP, JSON or NOT NULL.
	Left     string
	Function bool
	Op       Operator  // Eq, Neq, Lt, Le, Gt or Ge
	Value    *Constant // the right side; nil for JSON and NOT NULL, which compare nothing
}

// ClusteringOrder is one term of WITH CLUSTERING ORDER BY.
type ClusteringOrder struct {
	Column     string
	Descending bool
}

// CreateTable is CREATE TABLE (or COLUMNFAMILY).
type CreateTable struct {
	noMarkers
	Table       QualifiedName
	IfNotExists bool
	Columns     []ColumnDef
	// PartitionKey and Clustering come from the PRIMARY KEY (...) clause, and are empty if the key is declared inline.
	// KeyClauses counts declarations of both kinds; the planner requires exactly one.
	PartitionKey    []string
	Clustering      []string
	KeyClauses      int
	ClusteringOrder []ClusteringOrder
	CompactStorage  bool
	Properties      []Property
	// Like is the source table of CREATE TABLE LIKE, or nil. Copies selects what else to copy from it.
	Like   *QualifiedName
	Copies Copies
}

// Copies selects what CREATE TABLE LIKE copies in addition to columns and options.
type Copies struct{ Indexes, Comments, SecurityLabels bool }

// AlterTableOp is what ALTER TABLE does.
type AlterTableOp uint8

// The operations of ALTER TABLE. Each comment shows the syntax, and then the fields of AlterTable that are set.
const (
	AlterColumnType   AlterTableOp = iota // ALTER c TYPE t: Columns[0]
	AlterColumnMask                       // ALTER c MASKED WITH f / DROP MASKED: Columns[0]
	AlterColumnChecks                     // ALTER c CHECK .. / DROP CHECK: Columns[0]
	AddColumns                            // ADD (c t, ...): Columns
	DropColumns                           // DROP (c, ...): Names, Timestamp
	RenameColumns                         // RENAME a TO b AND ...: Renames
	DropCompactStorage
	AlterTableProperties // WITH ...: Properties
)

// Rename is one `from TO to`.
type Rename struct{ From, To string }

// AlterTable is ALTER TABLE. IfColumn is the IF [NOT] EXISTS after ADD, DROP,
// RENAME or ALTER.
type AlterTable struct {
	noMarkers
	Table      QualifiedName
	IfExists   bool
	Op         AlterTableOp
	IfColumn   bool
	Columns    []ColumnDef
	Names      []string
	Timestamp  *Constant // DROP ... USING TIMESTAMP
	Renames    []Rename
	Properties []Property
}

// DropTable is DROP TABLE.
type DropTable struct {
	noMarkers
	Table    QualifiedName
	IfExists bool
}

// FieldDef is a field of a user-defined type.
type FieldDef struct {
	Name string
	Type TypeExpr
}

// CreateType is CREATE TYPE.
type CreateType struct {
	noMarkers
	Name        QualifiedName
	IfNotExists bool
	Fields      []FieldDef
}

// AlterTypeOp is what ALTER TYPE does.
type AlterTypeOp uint8

// The operations of ALTER TYPE. Each comment shows the syntax, and then the field of AlterType that is set.
const (
	AlterFieldType AlterTypeOp = iota // ALTER f TYPE t: Field
	AddField                          // ADD f t: Field
	RenameFields                      // RENAME a TO b AND ...: Renames
)

// AlterType is ALTER TYPE. IfField is the IF [NOT] EXISTS after ADD or RENAME.
type AlterType struct {
	noMarkers
	Name     QualifiedName
	IfExists bool
	Op       AlterTypeOp
	IfField  bool
	Field    FieldDef
	Renames  []Rename
}

// DropType is DROP TYPE.
type DropType struct {
	noMarkers
	Name     QualifiedName
	IfExists bool
}

// IndexTargetKind is the part of a column that an index covers.
type IndexTargetKind uint8

// The targets of an index.
const (
	IndexSimple IndexTargetKind = iota // (c)
	IndexValues
	IndexKeys
	IndexEntries
	IndexFull
)

// IndexTarget is one indexed column.
type IndexTarget struct {
	Kind   IndexTargetKind
	Column string
}

// CreateIndex is CREATE [CUSTOM] INDEX. Name is "" when none was given.
type CreateIndex struct {
	noMarkers
	Custom      bool
	IfNotExists bool
	Name        string
	Table       QualifiedName
	Targets     []IndexTarget
	Using       string // class or short name; "" when absent
	Properties  []Property
}

// DropIndex is DROP INDEX.
type DropIndex struct {
	noMarkers
	Name     QualifiedName
	IfExists bool
}

// CreateFunction is CREATE FUNCTION.
type CreateFunction struct {
	noMarkers
	Name              QualifiedName
	OrReplace         bool
	IfNotExists       bool
	Args              []FieldDef
	CalledOnNullInput bool
	Returns           TypeExpr
	Language          string
	Body              string
}

// CreateAggregate is CREATE AGGREGATE.
type CreateAggregate struct {
	noMarkers
	Name        QualifiedName
	OrReplace   bool
	IfNotExists bool
	Args        []TypeExpr
	StateFunc   string
	StateType   TypeExpr
	FinalFunc   string // "": none
	InitCond    Expr   // nil: none
}

// Annotation is COMMENT ON and SECURITY LABEL ON.
type Annotation struct {
	noMarkers
	Label    bool   // it is a security label
	Provider string // FOR provider
	On       string // KEYSPACE, TABLE, COLUMN, TYPE, FIELD
	Name     QualifiedName
	Part     string // the column or field name
	Text     string
	Null     bool // IS NULL, which removes it
}

// DropObject is DROP FUNCTION, AGGREGATE, MATERIALIZED VIEW or TRIGGER.
type DropObject struct {
	noMarkers
	Kind     string // MATERIALIZED VIEW, FUNCTION, AGGREGATE, TRIGGER
	Name     QualifiedName
	HasArgs  bool // the types of a function's arguments are given
	Args     []TypeExpr
	On       QualifiedName // the table of a trigger
	IfExists bool
}

// Role is CREATE or ALTER ROLE or USER.
type Role struct {
	noMarkers
	Alter     bool
	User      bool // the statement says USER instead of ROLE; CREATE USER implies LOGIN
	IfExists  bool // IF NOT EXISTS of CREATE, IF EXISTS of ALTER
	Generated bool // CREATE GENERATED ROLE: the node chooses the name
	Name      string
	Options   []RoleOption
}

// RoleOptionKind is what a role option sets.
type RoleOptionKind uint8

// The options of a role. Each comment names the field of RoleOption that holds the value, if there is one.
const (
	RolePassword          RoleOptionKind = iota // Text
	RoleHashedPassword                          // Text
	RoleGeneratedPassword                       // GENERATED PASSWORD
	RoleCustom                                  // OPTIONS = {..}: Map
	RoleSuperuser                               // Bool
	RoleLogin                                   // Bool
	RoleAllDatacenters                          // ACCESS TO ALL DATACENTERS
	RoleDatacenters                             // ACCESS TO DATACENTERS {..}: List
	RoleAllCIDRs                                // ACCESS FROM ALL CIDRS
	RoleCIDRs                                   // ACCESS FROM CIDRS {..}: List
)

// RoleOption is one option of a role. Kind determines which of the other fields is set.
type RoleOption struct {
	Kind RoleOptionKind
	Text string
	Bool bool
	List []string
	Map  []PropertyEntry
}

// DropRole is DROP ROLE or USER.
type DropRole struct {
	noMarkers
	User     bool
	IfExists bool
	Name     string
}

// AddIdentity is ADD IDENTITY identity TO ROLE role.
type AddIdentity struct {
	noMarkers
	IfNotExists bool
	Identity    string
	Role        string
}

// DropIdentity is DROP IDENTITY.
type DropIdentity struct {
	noMarkers
	IfExists bool
	Identity string
}

// GrantRole is GRANT role TO role or, with Revoke, REVOKE role FROM role.
type GrantRole struct {
	noMarkers
	Revoke  bool
	Role    string
	Grantee string
}

// GrantPermission is GRANT ... ON ... TO or, with Revoke, REVOKE ... FROM.
type GrantPermission struct {
	noMarkers
	Revoke      bool
	Permissions []string // upper case; nil is ALL
	Resource    Resource
	Grantee     string
}

// ResourceKind is what a permission is about.
type ResourceKind uint8

// The resources.
const (
	NoResource ResourceKind = iota
	AllKeyspaces
	KeyspaceResource
	AllTables // ALL TABLES IN KEYSPACE
	TableResource
	AllRoles
	RoleResource
	AllFunctions
	KeyspaceFunctions
	FunctionResource
	AllMBeans
	MBeanResource
	MBeansResource
)

// Resource is the object that a permission applies to. A keyspace's name is in Name.Keyspace, and the name of a role or
// MBean is in Name.Name.
type Resource struct {
	Kind ResourceKind
	Name QualifiedName
	Args []TypeExpr // FunctionResource
}

// ListRoles is LIST ROLES or LIST USERS.
type ListRoles struct {
	noMarkers
	Users       bool
	Superusers  bool
	Of          string // "" lists all roles
	NoRecursive bool
}

// ListPermissions is LIST permission ON resource OF role.
type ListPermissions struct {
	noMarkers
	Permissions []string // nil is ALL
	Resource    Resource
	Of          string
	NoRecursive bool
}
