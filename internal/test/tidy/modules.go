package tidy

import (
	"strings"
)

// allowedImporters lists the packages that may import each third-party module; "*" allows all. An unlisted module may
// not be imported.
var allowedImporters = map[string][]string{
	"github.com/hashicorp/memberlist":     {"agent/cluster/gossip"},
	"go.etcd.io/raft/v3":                  {"agent/cluster/metalog"},
	"github.com/aws/aws-sdk-go-v2":        {"cloud", "cloud/awsapi"},
	"github.com/twmb/franz-go":            {"agent/feed/sink", "cmd/feed-to-postgres", "internal/test/e2e"},
	"github.com/jackc/pgx/v5":             {"cmd/feed-to-postgres"},
	"filippo.io/age":                      {"internal/bucket"},
	"github.com/cespare/xxhash/v2":        {"internal/bucket"},
	"github.com/bits-and-blooms/bloom/v3": {"store/sstable"},
	"github.com/bits-and-blooms/bitset":   {"store/sstable"},
	"github.com/klauspost/compress":       {"internal/compress"},
	"github.com/pierrec/lz4/v4":           {"internal/compress"},
	"github.com/fxamacker/cbor/v2":        {"internal/codec"},
	"github.com/goccy/go-yaml":            {"internal/yaml"},
	"github.com/spf13/cobra": {"ctl", "ctl/cli", "ctl/nodetool", "ctl/lab", "ctl/rolling",
		"ctl/top", "ctl/diagnose", "ctl/cql", "ctl/balance", "ctl/stress", "ctl/backup", "ctl/load", "ctl/sstabletool",
		"ctl/migrate", "ctl/feed",
		"internal/test/sim"},
	"github.com/spf13/pflag": {"ctl", "ctl/cli", "ctl/nodetool", "ctl/lab", "ctl/balance",
		"ctl/stress", "internal/test/sim"},
	"github.com/olekukonko/tablewriter":           {"ctl/cli"},
	"github.com/spf13/viper":                      {"ctl/cli/ctlconfig"},
	"github.com/spf13/cast":                       {"ctl/cli/ctlconfig"}, // used by viper's API
	"github.com/peterh/liner":                     {"ctl/cql/cqlshell"},
	"github.com/pavlo-v-chernykh/keystore-go/v4":  {"internal/pki"},
	"software.sslmate.com/src/go-pkcs12":          {"internal/pki"},
	"github.com/youmark/pkcs8":                    {"internal/pki"},
	"github.com/shirou/gopsutil/v3":               {"agent/admin/httpapi"},
	"github.com/prometheus/client_golang":         {"internal/metrics"},
	"golang.org/x/crypto":                         {"agent/security/auth"},
	"golang.org/x/exp":                            {"internal/test/e2e"}, // reads execution traces
	"golang.org/x/term":                           {"ctl/cli"},
	"golang.org/x/text":                           {"internal/cql/fold", "internal/textfile"},
	"gopkg.in/inf.v0":                             {"internal/cql/types", "agent/query/expr", "internal/java"},
	"github.com/cockroachdb/datadriven":           {"*"}, // tests only, see testOnly
	"github.com/apache/cassandra-gocql-driver/v2": {"stress/gocql", "internal/test/clients/gocql"},
	"github.com/anishathalye/porcupine":           {"internal/test/history"},        // tests only
	"github.com/gocql/gocql":                      {"internal/test/clients/gocql1"}, // a separate module
	// a separate module, for comparison
	"github.com/cockroachdb/pebble/v2": {"internal/test/benchstore"},
	"github.com/google/uuid":           {"*"},
	"golang.org/x/sys":                 {"*"},
	"golang.org/x/sync":                {"*"},
	"golang.org/x/time":                {"*"},
}

// testOnly modules must not be linked into a released binary.
var testOnly = map[string]bool{
	"github.com/cockroachdb/datadriven": true,
	"github.com/anishathalye/porcupine": true,
	"github.com/gocql/gocql":            true,
	"golang.org/x/exp":                  true,
}

// oneFile modules may be imported by one file of their package only.
var oneFile = map[string]bool{
	"github.com/olekukonko/tablewriter": true,
	"github.com/shirou/gopsutil/v3":     true,
	"github.com/spf13/viper":            true,
	"github.com/peterh/liner":           true,
}

// forbiddenImports keeps some packages deterministic by denying them I/O and clocks. "*" stands for every package of
// this module.
var forbiddenImports = map[string][]string{
	"internal/token":     {"*", "net", "os", "time"},
	"internal/ring":      {"net", "os", "time"},
	"internal/meta":      {"net", "os", "time"},
	"internal/cql/proto": {"net", "os"},
	"store/row":          {"net", "os", "time"},
	"balance":            {"net", "os", "time"},
	"balance/planner":    {"net", "os", "time"},
	"balance/single":     {"net", "os", "time"},
	"balance/vnode":      {"net", "os", "time"},
}

// Modules checks imports against allowedImporters and forbiddenImports.
func Modules(src *Source) []Finding {
	var findings []Finding
	files := map[string]string{}
	src.Files(func(p *Package, f *File) {
		imports := f.imports()
		for _, imp := range sortedKeys(imports) {
			pos := imports[imp]
			if !f.Test && forbidden(p.Path, imp) {
				findings = append(findings, src.at("modules", pos, "%s must not import %s", p.Path, imp))
			}
			if _, ours := own(imp); ours || !strings.Contains(strings.Split(imp, "/")[0], ".") {
				continue
			}
			module, importers := moduleOf(imp)
			switch {
			case module == "":
				findings = append(findings,
					src.at("modules", pos, "%s is not listed in internal/test/tidy/modules.go", imp))
			case testOnly[module] && !f.Test && !strings.HasPrefix(p.Path, "internal/test/"):
				findings = append(findings, src.at("modules", pos, "%s is for tests only", module))
			case !contains(importers, p.Path):
				findings = append(findings,
					src.at("modules", pos, "%s may only be imported by %s", module, strings.Join(importers, ", ")))
			case oneFile[module] && files[module+p.Path] != "" && files[module+p.Path] != f.Path:
				findings = append(findings,
					src.at("modules", pos, "%s is already imported by %s; only one file may import it", module,
						files[module+p.Path]))
			}
			files[module+p.Path] = f.Path
		}
	})
	return findings
}

// moduleOf returns the module of an import path and its allowed importers, or "" if the module is not listed.
func moduleOf(imp string) (string, []string) {
	for module, importers := range allowedImporters {
		if imp == module || strings.HasPrefix(imp, module+"/") {
			return module, importers
		}
	}
	return "", nil
}

func forbidden(pkg, imp string) bool {
	for _, s := range forbiddenImports[pkg] {
		if _, ours := own(imp); imp == s || (s == "*" && ours) {
			return true
		}
	}
	return false
}

func contains(importers []string, pkg string) bool {
	for _, r := range importers {
		if r == pkg || r == "*" {
			return true
		}
	}
	return false
}
