// Package parse parses CQL and prints parts of the result as CQL. It accepts the language of Cassandra 5.0 (CQL 3.4.7)
// and produces the same syntax errors.
//
// Parse returns a Statement, which is a tree of Exprs, Relations and TypeExprs that aliases the input text. The package
// does not know the schema: agent/query resolves names and checks types. ctl and stress also use it to parse users'
// statements.
package parse
