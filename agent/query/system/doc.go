// Package system implements DESCRIBE and the tables of system, system_schema, system_virtual_schema, system_views and
// system_auth.
//
// Tables computes the rows on demand, as Records, from meta.State, the node's metrics and the other sources in Env.
// agent/query reads these tables through the coordinator, like any other table.
//
// The tables accept the same row.Command as the store. A read that has a goroutine of its own is charged to a memory
// budget (see internal/budget): a read of system_views.statements, or one that calls a user-defined function. The other
// reads are not, because drivers need them to connect, and operators to examine a node that is short of memory.
package system
