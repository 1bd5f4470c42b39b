// Package java runs user-defined functions that are written in a subset of Java 17, without a JVM. A function either
// returns exactly what it would return on a JVM, or fails as unsupported. Usually Compile rejects it and names the
// unsupported class or method. If that depends on a value, the call fails instead. docs/applications/functions.md lists
// the subset.
//
// The main type is Function. Compile checks a body with Java's static types, resolves each method by its signature in
// the library (library.go), and produces a tree of closures. A body has no access to files, threads or the network.
//
// Each call has a budget of steps and bytes (see Env), so no function can block its node. Every operation "charges" its
// cost against that budget. The costs do not depend on timing, so a call succeeds or fails alike on every node.
//
// Inside the package, compile errors and Java exceptions unwind as panics of a private type. They never leave the
// package. Comments cite the Java Language Specification as JLS.
package java
