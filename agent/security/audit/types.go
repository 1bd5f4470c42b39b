package audit

// Type is the kind of event that a Record describes.
type Type uint8

// The types of record. Those before AdminOperation have the names and categories of Cassandra 5.0, where an INSERT is
// recorded as an Update.
const (
	Select Type = iota
	Update
	Delete
	Batch
	Truncate
	CreateKeyspace
	AlterKeyspace
	DropKeyspace
	CreateTable
	AlterTable
	DropTable
	CreateType
	AlterType
	DropType
	CreateView
	AlterView
	DropView
	CreateIndex
	DropIndex
	CreateFunction
	DropFunction
	CreateAggregate
	DropAggregate
	DropTrigger
	PrepareStatement
	UseKeyspace
	Describe
	RequestFailure
	ListRoles
	ListUsers
	ListPermissions
	CreateRole
	AlterRole
	DropRole
	Grant
	Revoke
	CreateIdentity
	DropIdentity
	LoginSuccess        // a login on the client port or the admin port
	LoginError          // a failed login; User is the name that was claimed
	UnauthorizedAttempt // a statement that the role may not run
	AdminOperation      // an authorized admin operation that changes something, even if it failed
	AdminRefused        // a refused admin request; User is empty unless the caller is authenticated
	PeerRefused         // a refused connection or request on the storage port
	recordsDropped      // marks a gap in any of the logs
	typeCount
)

type typeInfo struct {
	name, category string
	stream         int // the security log that always takes this type, or optionalStream if there is none
}

var types = [typeCount]typeInfo{
	Select:              {"SELECT", "QUERY", optionalStream},
	Update:              {"UPDATE", "DML", optionalStream},
	Delete:              {"DELETE", "DML", optionalStream},
	Batch:               {"BATCH", "DML", optionalStream},
	Truncate:            {"TRUNCATE", "DDL", dropsStream},
	CreateKeyspace:      {"CREATE_KEYSPACE", "DDL", optionalStream},
	AlterKeyspace:       {"ALTER_KEYSPACE", "DDL", optionalStream},
	DropKeyspace:        {"DROP_KEYSPACE", "DDL", dropsStream},
	CreateTable:         {"CREATE_TABLE", "DDL", optionalStream},
	AlterTable:          {"ALTER_TABLE", "DDL", optionalStream},
	DropTable:           {"DROP_TABLE", "DDL", dropsStream},
	CreateType:          {"CREATE_TYPE", "DDL", optionalStream},
	AlterType:           {"ALTER_TYPE", "DDL", optionalStream},
	DropType:            {"DROP_TYPE", "DDL", dropsStream},
	CreateView:          {"CREATE_VIEW", "DDL", optionalStream},
	AlterView:           {"ALTER_VIEW", "DDL", optionalStream},
	DropView:            {"DROP_VIEW", "DDL", dropsStream},
	CreateIndex:         {"CREATE_INDEX", "DDL", optionalStream},
	DropIndex:           {"DROP_INDEX", "DDL", dropsStream},
	CreateFunction:      {"CREATE_FUNCTION", "DDL", optionalStream},
	DropFunction:        {"DROP_FUNCTION", "DDL", dropsStream},
	CreateAggregate:     {"CREATE_AGGREGATE", "DDL", optionalStream},
	DropAggregate:       {"DROP_AGGREGATE", "DDL", dropsStream},
	DropTrigger:         {"DROP_TRIGGER", "DDL", optionalStream},
	PrepareStatement:    {"PREPARE_STATEMENT", "PREPARE", optionalStream},
	UseKeyspace:         {"USE_KEYSPACE", "OTHER", optionalStream},
	Describe:            {"DESCRIBE", "OTHER", optionalStream},
	RequestFailure:      {"REQUEST_FAILURE", "ERROR", optionalStream},
	ListRoles:           {"LIST_ROLES", "DCL", optionalStream},
	ListUsers:           {"LIST_USERS", "DCL", optionalStream},
	ListPermissions:     {"LIST_PERMISSIONS", "DCL", optionalStream},
	CreateRole:          {"CREATE_ROLE", "DCL", rolesStream},
	AlterRole:           {"ALTER_ROLE", "DCL", rolesStream},
	DropRole:            {"DROP_ROLE", "DCL", rolesStream},
	Grant:               {"GRANT", "DCL", rolesStream},
	Revoke:              {"REVOKE", "DCL", rolesStream},
	CreateIdentity:      {"CREATE_IDENTITY", "DCL", rolesStream},
	DropIdentity:        {"DROP_IDENTITY", "DCL", rolesStream},
	LoginSuccess:        {"LOGIN_SUCCESS", "AUTH", loginsStream},
	LoginError:          {"LOGIN_ERROR", "AUTH", refusalsStream},
	UnauthorizedAttempt: {"UNAUTHORIZED_ATTEMPT", "AUTH", refusalsStream},
	AdminOperation:      {"ADMIN_OPERATION", "ADMIN", adminStream},
	AdminRefused:        {"ADMIN_REFUSED", "AUTH", refusalsStream},
	PeerRefused:         {"PEER_REFUSED", "AUTH", refusalsStream},
	recordsDropped:      {"RECORDS_DROPPED", "ERROR", optionalStream},
}

// categories lists the categories that filters may name. ADMIN is specific to Helenus.
var categories = []string{"QUERY", "DML", "DDL", "DCL", "OTHER", "AUTH", "ERROR", "PREPARE", "ADMIN"}

func (t Type) info() *typeInfo { return &types[t] }

// String returns the name of the type as it appears in the log.
func (t Type) String() string { return t.info().name }

// IsDrop reports whether the type stands for a TRUNCATE, or for the DROP of a schema object.
func (t Type) IsDrop() bool { return t.info().stream == dropsStream }

// Interface is the way by which a request reached the node.
type Interface uint8

// The interfaces of a node.
const (
	CQL       Interface = iota // the client port
	Admin                      // the admin port or socket, including the console and operations that a member forwards
	Internode                  // the storage port
	interfaceCount
)

// String returns the name of the interface as it appears in the log.
func (i Interface) String() string { return [...]string{"cql", "admin", "internode"}[i] }
