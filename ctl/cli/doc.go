// Package cli is the framework shared by all ctl commands: global flags, defaults from ctl.yaml and the environment,
// running a command on several nodes, output formats and exit codes.
//
// A family of commands implements a Module, and Run executes one command line with a set of modules. Commands receive a
// Context, and return an error that determines the exit code (see errors.go). This package defines no commands of its
// own, apart from cobra's help and completion and the far end of its ssh tunnel.
//
// # Stored logins
//
// Suppose that an operator ran "ctl login prod -h 10.0.0.1" a month ago, and now types "ctl decommission" on 10.0.0.4.
// The command must remove 10.0.0.4. It must also work if 10.0.0.1 is gone, and "ctl cql 10.9.9.9" must not send the
// password of "prod" to that host.
//
// The invariant is that a stored login never decides which node is changed, and its password reaches only the stored
// addresses of its cluster's members, under its own CA.
//
// # The target and the link
//
// The code in route.go keeps apart the target, which a request is about, and the link, to which ctl is connected.
//
//   - Each operation says what it is about (Spec.IsAboutCluster). The rule is in the operation and not in the command,
//     so a new command follows it without doing anything. A node that has left uses the same rule to refuse questions
//     about the cluster.
//   - A link is found with a read. ctl sends the operation "identity" to one member, and to another each second until
//     one responds that has the stored cluster ID, gossips, and sees at least half of the members. A change is then
//     sent once. It is repeated on another link only if no connection was made.
//   - The selected cluster outlives the command. Context.Shell passes it to the operator's commands. Suggested commands
//     come from many places, including nodes, so ctl looks for them in its own output and adds one note about
//     --cluster.
//
// # The password
//
// The keys of a stored login are not defaults for flags. Context.credentials is the only function that returns its
// password, and does so only for an address that the login covers, with the stored user and trust. A certificate from
// the right CA is not enough, because an organization's CA also signs other clusters. A CQL client goes on to the peers
// that a verified member names, under the same CA. A stored password is recognized by the path of its file, so renaming
// the entry does not turn it into a flag.
//
// Suppose that 10.0.0.2 has left "prod" since the last refresh, and a node of "staging" now has that address and a
// certificate from the same CA. So on each connection, ctl first requests /healthz, and compares a header of the
// response with the stored cluster ID (see agent/admin/httpapi/FORMAT.md). Nodes send the header from feature level 5
// on, when no member can be rolled back. Once "identity" has reported that, the login also refuses a node that sends
// none. CQL has no such exchange, so before ctl connects to a member that the command line names, it refreshes the
// members, and checks the ID on that member's admin port if the port responds.
//
// Without TLS, a password goes only to this machine, where any user can listen on the port of a stopped node. ctl looks
// up the owner of the listening socket and of the accepted one in /proc/net/tcp, after it has connected.
//
// The operation "identity" also returns the members and the CA. They are stored only from a verified link, because they
// decide where the password goes next. A new CA replaces the stored one only if it verifies the same node.
//
// # The cost of a stored login
//
// Each connection with a stored password takes one more round trip. A command with a stored login makes one more
// request, and so does a job or a preview, for its name. An unreachable member delays a command by a second.
package cli
