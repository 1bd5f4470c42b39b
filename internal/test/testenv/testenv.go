// Package testenv reads the environment variables that choose which tests run and how large they are. It is the
// only place that knows their names; docs/contributing/testing.md describes them for people.
//
// Tests come in three sizes: go test -short (make test), go test (make test-long), and HELENUS_SOAK.
package testenv

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	_ "github.com/cockroachdb/datadriven" // defines the -rewrite flag
)

// Dependency is something beyond Go that a test downloads or starts.
type Dependency string

// The values that HELENUS_WITH lists.
const (
	Cassandra  Dependency = "cassandra"  // a real Cassandra or JVM; needs Maven and micromamba
	Clients    Dependency = "clients"    // cqlsh and real drivers; needs Python
	Cloud      Dependency = "cloud"      // emulators of AWS, OpenTofu and cloud-init; needs Python and micromamba
	Containers Dependency = "containers" // Podman, Compose and Testcontainers; needs root, apt-get and micromamba
	Kafka      Dependency = "kafka"      // Kafka, Debezium and PostgreSQL; needs Java, Maven and micromamba
	Systemd    Dependency = "systemd"    // Debian hosts with a real systemd; needs root and mmdebstrap
	Tools      Dependency = "tools"      // Spark, DSBulk and Medusa; needs root, Maven and micromamba
)

// With reports whether HELENUS_WITH lists a dependency, or is "all".
func With(d Dependency) bool {
	listed := strings.FieldsFunc(os.Getenv("HELENUS_WITH"), func(r rune) bool { return r == ',' })
	for _, name := range listed {
		known := []Dependency{"all", Cassandra, Clients, Cloud, Containers, Kafka, Systemd, Tools}
		if !slices.Contains(known, Dependency(name)) {
			panic(fmt.Sprintf("HELENUS_WITH lists %q; use some of %s", name, known))
		}
	}
	with := slices.Contains(listed, string(d)) || slices.Contains(listed, "all")
	if with {
		Uncached()
	}
	return with
}

// Uncached keeps .ci/test from reusing the result of the calling package. go test does not know which files a
// subprocess reads, but it does track the variables that a test reads, and .ci/test changes this one in every run.
func Uncached() { _ = os.Getenv("HELENUS_RUN") }

// Need skips the test unless HELENUS_WITH lists the dependency and all programs are installed.
func Need(t testing.TB, d Dependency, programs ...string) {
	t.Helper()
	if !With(d) {
		t.Skipf("runs with HELENUS_WITH=%s", d)
	}
	for _, p := range programs {
		if _, err := exec.LookPath(p); err != nil {
			t.Skipf("needs %s", p)
		}
	}
}

// Soak returns HELENUS_SOAK, or 0. Any positive value enables the tests that take minutes, and tests that can
// scale do that many times their work.
func Soak() uint64 { return number("HELENUS_SOAK", 0) }

// NeedSoak skips the test unless HELENUS_SOAK is set.
func NeedSoak(t testing.TB) {
	t.Helper()
	if Soak() == 0 {
		t.Skip("takes minutes; runs with HELENUS_SOAK=1")
	}
}

// Slow skips a test that needs more than a second or two of CPU time even at its -short size. It does so only in a
// developer's make test: the gate, which sets CI=true, and make test-long both run it.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() && os.Getenv("CI") != "true" {
		t.Skip("slow; runs with CI=true and in make test-long")
	}
}

// NeedLong skips the test in make test.
func NeedLong(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("runs in make test-long")
	}
}

// Scale multiplies an amount of work by HELENUS_SOAK, if that is set.
func Scale(n int) int { return n * int(max(1, Soak())) }

// Seed returns HELENUS_SEED, the first seed of a randomized test, or else fallback.
func Seed(fallback uint64) uint64 { return number("HELENUS_SEED", fallback) }

// Seeds returns HELENUS_SEEDS, the number of seeds that a randomized test runs, or else fallback.
func Seeds(fallback uint64) uint64 { return number("HELENUS_SEEDS", fallback) }

// SeedList returns the consecutive seeds that a randomized test runs, starting at HELENUS_SEED. Their number is
// HELENUS_SEEDS if that is set. Otherwise it is count, except that -short and a replay with HELENUS_SEED run only one
// seed unless HELENUS_SOAK is set.
func SeedList(count uint64) []uint64 { return ShortSeedList(1, count) }

// ShortSeedList is like SeedList, but runs short seeds instead of one with -short.
func ShortSeedList(short, count uint64) (out []uint64) {
	switch {
	case Soak() > 0:
	case os.Getenv("HELENUS_SEED") != "":
		count = 1
	case testing.Short():
		count = short
	}
	for i := range Seeds(count) {
		out = append(out, Seed(0)+i)
	}
	return out
}

// Rewrite reports whether the -rewrite flag asks tests to update their golden files.
func Rewrite() bool { return flag.Lookup("rewrite").Value.String() == "true" }

// NeedFreeze skips a test that writes the frozen files of a release, unless HELENUS_FREEZE is set; see make freeze.
// It fails if the file exists, because a release's files never change.
func NeedFreeze(t testing.TB, file string) {
	t.Helper()
	if os.Getenv("HELENUS_FREEZE") == "" {
		t.Skip("runs in make freeze")
	}
	if _, err := os.Stat(file); err == nil {
		t.Fatalf("%s exists; if this version is not released yet, use make freeze AGAIN=1", file)
	}
}

// Server returns HELENUS_CQL, the host:port of a running server that a test uses instead of starting one.
func Server() string { return os.Getenv("HELENUS_CQL") }

// Peer returns HELENUS_PEER_CQL, the host:port of a running Cassandra that a test uses instead of starting one.
func Peer() string { return os.Getenv("HELENUS_PEER_CQL") }

// LegacySSTables returns HELENUS_LEGACY_SSTABLES, the directory test/data/legacy-sstables in Cassandra's source tree.
func LegacySSTables() string { return os.Getenv("HELENUS_LEGACY_SSTABLES") }

// Dtest returns HELENUS_DTEST, a checkout of apache/cassandra-dtest, or skips the test.
func Dtest(t testing.TB) string { return needPath(t, "HELENUS_DTEST") }

// DtestCCM returns HELENUS_DTEST_CCM, a checkout of the ccm that cassandra-dtest needs, or skips the test.
func DtestCCM(t testing.TB) string { return needPath(t, "HELENUS_DTEST_CCM") }

// Pycassa returns HELENUS_PYCASSA, a checkout of pycassa/pycassa, or skips the test.
func Pycassa(t testing.TB) string { return needPath(t, "HELENUS_PYCASSA") }

// number returns the value of a numeric environment variable, or fallback if it is unset. It panics on an invalid
// value, so that a test never silently runs at the wrong size.
func number(name string, fallback uint64) uint64 {
	text := os.Getenv(name)
	if text == "" {
		return fallback
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		panic(fmt.Sprintf("%s is %q; it must be a number", name, text))
	}
	return n
}

// ZDMProxy returns HELENUS_ZDM_PROXY, the path of zdm-proxy, and skips the test if it is not set.
func ZDMProxy(t testing.TB) string { return needPath(t, "HELENUS_ZDM_PROXY") }

func needPath(t testing.TB, variable string) string {
	t.Helper()
	path := os.Getenv(variable)
	if path == "" {
		t.Skipf("needs %s; see docs/contributing/testing.md", variable)
	}
	return path
}
