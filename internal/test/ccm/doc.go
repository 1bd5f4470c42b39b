// Package ccm tests ctl ccm-dir with the real ccm, and runs Cassandra's distributed tests through it. Its tests need
// root and HELENUS_WITH=clients; see docs/applications/testing.md.
package ccm
