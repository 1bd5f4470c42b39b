// Package auth authenticates clients and authorizes their requests.
//
// Guard turns a password or a client certificate into a Principal, and throttles password guessing. Rights holds the
// effective permissions of one role, and Policy validates and generates passwords.
//
// agent/server calls the Guard when a client logs in. agent/query calls it for a session's Rights and to hash new
// passwords. Roles and permissions are stored in the cluster metadata (internal/meta); this package changes them only
// to create or reset the initial superuser, and to create the key for paging states.
package auth
