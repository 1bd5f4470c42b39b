// Package meta defines the metadata that the whole cluster agrees on (schema, members, roles, data movements and
// repairs) and every way in which it can change.
//
// A State is all metadata at one epoch. A Change is one entry of the cluster's metadata log. The pure function Apply
// takes a State and a Change and returns the next State. The rules of schema changes are in package ddl.
//
// Package agent/cluster/metalog commits Changes, stores them and publishes the latest State. All other packages read a
// State and keep it for the duration of one request. This package does no I/O and uses neither the clock nor random
// numbers: ids and times are part of the Change, so that every node computes the same State.
//
// docs/design/metadata.md explains the log, and agent/cluster/catalog how TRUNCATE gives a table a new ID.
//
// # Permissions still hold at the commit
//
// Suppose that a role may drop the table "t", and its coordinator has just checked that. Before the DROP reaches the
// metadata leader, someone else drops "t" and creates a new table of that name. The leader finds objects by name, so it
// would drop the new owner's table.
//
// A change of the schema or of roles therefore carries the epoch of its check. State.AccessEpoch is the epoch of the
// last change that may forbid a statement, such as a DROP, REVOKE or ALTER ROLE. The leader refuses a change that was
// checked before that epoch, and the coordinator catches up and checks again. The leader thus needs no copy of the
// rules for permissions, and common statements such as CREATE TABLE do not conflict with each other.
//
// # The size of the metadata
//
// With its user-defined types expanded, the definition of a type, table or function may take 2 MiB: about 50 bytes for
// each column, field and element, plus twice the length of the names in its types. Dropped columns count.
//
// The whole schema and the roles may take 32 MiB, of which 4 MiB are reserved for roles. A keyspace may grow until it
// is as large as the space that is still free, so a single one gets 14 MiB. The permissions on its objects have a share
// of their own, by the same rule. What is already larger keeps working and can shrink. ALTER ROLE, REVOKE and DROP are
// never refused for lack of space. Nor are ALTER KEYSPACE with up to 4 KiB of options, and masking a column with a
// function that needs no arguments, as in MASKED WITH DEFAULT.
package meta
