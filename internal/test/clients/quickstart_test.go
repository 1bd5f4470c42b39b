package clients

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// fenced matches a code block in docs/applications/drivers.md, with its file name if it has one.
var fenced = regexp.MustCompile("(?s)(?:`([^`\n]+)`:\n\n)?```(\\w+)\n(.*?)```")

// quickstart runs the programs of docs/applications/drivers.md in each language. It changes only the node's address,
// the replication factor (there is one node), and the drivers' timeouts (the machine may be busy).
func (n *node) quickstart(t *testing.T, python string) {
	text, err := os.ReadFile("../../../docs/applications/drivers.md")
	if err != nil {
		t.Fatal(err)
	}
	host, port, err := net.SplitHostPort(n.addr)
	if err != nil {
		t.Fatal(err)
	}
	here := strings.NewReplacer("127.0.0.1", host, "port=9042)",
		"port="+port+", connect_timeout=60, control_connection_timeout=60)", "9042", port,
		`localDataCenter: "datacenter1" }`,
		`localDataCenter: "datacenter1", socketOptions: { connectTimeout: 60000, readTimeout: 60000 } }`,
		".build().await", ".connection_timeout(std::time::Duration::from_secs(60)).build().await",
		"'replication_factor': 3", "'replication_factor': 1")
	languages := 0
	_, programs, _ := strings.Cut(string(text), "\n## Write a first program\n")
	programs, _, _ = strings.Cut(programs, "\n## ")
	for _, section := range strings.Split(programs, "\n### ")[1:] {
		blocks := fenced.FindAllStringSubmatch(section, -1)
		if len(blocks) == 0 {
			continue
		}
		languages++
		language, _, _ := strings.Cut(section, "\n")
		t.Run(language, func(t *testing.T) {
			needs(t, strings.ToLower(language))
			dir, commands := t.TempDir(), ""
			for _, b := range blocks {
				if b[1] == "" {
					commands += b[3]
					continue
				}
				file := filepath.Join(dir, b[1])
				if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
					t.Fatal(err)
				}
				if err := os.WriteFile(file, []byte(here.Replace(b[3])), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			if language == "Rust" { // reuse the versions that the suite has compiled
				if lock, err := os.ReadFile("rust/Cargo.lock"); err != nil ||
					os.WriteFile(filepath.Join(dir, "Cargo.lock"), lock, 0o644) != nil {
					t.Fatal("no Cargo.lock: ", err)
				}
			}
			cmd := exec.Command("sh", "-ec", commands)
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "PATH="+filepath.Dir(python)+":"+os.Getenv("PATH"),
				"CARGO_TARGET_DIR="+rustTarget(t),
				"JAVA_TOOL_OPTIONS=-Ddatastax-java-driver.basic.request.timeout=60s "+
					"-Ddatastax-java-driver.advanced.connection.init-query-timeout=60s")
			var log strings.Builder
			cmd.Stderr = &log
			out, err := cmd.Output()
			if err != nil || !strings.HasSuffix(string(out), "ada ordered 2 x tea\n") {
				t.Errorf("quickstart = %v, want success and output that ends with \"ada ordered 2 x tea\":\n%s%s",
					err, out, log.String())
			}
		})
	}
	if languages != 5 {
		t.Errorf("docs/applications/drivers.md has programs in %d languages", languages)
	}
}
