// Package expr compiles and evaluates CQL expressions: literals, bind markers, functions, operators, and columns of a
// row.
//
// A Compiler turns a parsed expression into an Expr. An Expr is evaluated with an Env, which holds the bound values and
// the services that functions need, and with a Row, which is nil if the expression uses no columns. A Selection
// describes which columns a SELECT reads, and how it combines groups of rows.
//
// Package query uses this package for all parts of a statement. This package knows nothing about statements, requests
// or replicas.
package expr
