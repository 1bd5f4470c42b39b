// Package image tests the container image in the places where applications use the official Cassandra image: the
// Cassandra modules of Testcontainers, Spring Boot, a CI job's service and a Compose file.
//
// Podman serves Docker's API, in network, mount and PID namespaces of its own. The tests run with
// HELENUS_WITH=containers, as root; see make test-image.
//
// make test-image runs on Podman 4.3, on amd64. That cannot show Docker itself, Ryuk, a real CI service, rootless
// containers or memory limits.
package image
