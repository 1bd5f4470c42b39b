package stress

import (
	"context"
	"io"
	"net"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

const (
	savedMeasurement = "../../stress/sizing/testdata/v3.json"
	sizeSaved        = "size " + savedMeasurement + " "
)

// TestSize takes flags on the first line of the input, and a machines file on the others. The command "table" keeps
// only the answers.
func TestSize(t *testing.T) {
	dir := t.TempDir()
	datadriven.RunTest(t, "testdata/size.txt", func(t *testing.T, d *datadriven.TestData) string {
		flags, machines, _ := strings.Cut(d.Input, "\n")
		if machines != "" {
			flags += " --machines " + dir + "/m.yaml"
			if err := os.WriteFile(dir+"/m.yaml", []byte(machines), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		code, out, errs := run(sizeSaved + flags + " --top 2 --html " + dir + "/report.html")
		if (code == 0) != (out != "") || (code == 0 && strings.Contains(out, "ranked by cores") != (machines != "")) {
			t.Errorf("code %d with the output %q", code, out)
		}
		if d.Cmd == "table" {
			out, _, _ = strings.Cut(out, "\nArithmetic")
		}
		return strings.NewReplacer(dir+"/", "", "\n\n", "\n").Replace(out + errs)
	})
}

// TestSizeNeed takes flags on the first line of the input, and a need file on the others. a.json and b.json are saved
// measurements.
func TestSizeNeed(t *testing.T) {
	dir := t.TempDir()
	saved, err := os.ReadFile(savedMeasurement)
	if err != nil {
		t.Fatal(err)
	}
	datadriven.RunTest(t, "testdata/need.txt", func(t *testing.T, d *datadriven.TestData) string {
		flags, need, _ := strings.Cut(d.Input, "\n")
		for name, text := range map[string]string{"need.yaml": need, "a.json": string(saved),
			"b.json": strings.ReplaceAll(string(saved), "keyvalue", "other"), "new.json": `{"version": 4}`} {
			if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		_, out, errs := run("size " + dir + "/need.yaml --html " + dir + "/report.html " + flags)
		out, _, _ = strings.Cut(out, "\nMeasured")
		return strings.NewReplacer(dir+"/", "", "\n\n", "\n").Replace(out + errs)
	})
}

// TestSizeTFVars checks that the module declares what -o tfvars sets, and that the example passes it on.
func TestSizeTFVars(t *testing.T) {
	has := func(file, pattern string) {
		text, err := os.ReadFile("../../cloud/terraform/" + file)
		if !regexp.MustCompile(pattern).Match(text) {
			t.Errorf("%s lacks %s (%v)", file, pattern, err)
		}
	}
	for types, count := range map[string]int{"m7i.*": 7, "i4i.*": 3} {
		_, out, errs := run(sizeSaved + "--rate 10k --data 1b -o tfvars --type " + types)
		names := regexp.MustCompile(`(\s)(\w+) += `).FindAllStringSubmatch(out, -1)
		if len(names) != count {
			t.Errorf("tfvars for %s has %d variables, want %d:\n%s%s", types, len(names), count, out, errs)
		}
		for _, m := range names {
			if m[1] == " " {
				has("variables.tf", `variable "volume" \{[^}]* `+m[2]+` += optional\(number`)
				continue
			}
			has("variables.tf", `variable "`+m[2]+`"`)
			has("examples/one-region/size.tf", `variable "`+m[2]+`"`)
			has("examples/one-region/main.tf", m[2]+` += var.`+m[2])
		}
	}
}

// cannedNode has responses by the name of the operation, and gives the zero value for all others.
type cannedNode map[string]any

func (n cannedNode) Do(_ context.Context, s *operation.Spec, _ any) (any, error) {
	if response, known := n[s.Name]; known {
		return response, nil
	}
	return reflect.Zero(s.Response).Interface(), nil
}

func TestSizeUsesTLSIfNodeRequiresIt(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	first := make(chan byte, 1)
	go func() {
		var b [1]byte
		if conn, err := listener.Accept(); err == nil {
			_, _ = conn.Read(b[:]) // an error leaves 0
			_ = conn.Close()
		}
		first <- b[0]
	}()
	node := cannedNode{
		operation.Ready.Spec.Name:  report.Ready{CQLAddress: listener.Addr().String(), CQLRequiresTLS: true},
		operation.Status.Spec.Name: report.Ring{Members: slices.Repeat([]report.Member{{Liveness: report.Up}}, 3)},
	}
	var errs strings.Builder
	cli.Run(t.Context(), cli.Env{Args: strings.Fields(sizeSaved + "--rate 1k --data 1m --verify"), Out: io.Discard,
		Err: &errs, Dial: func(string) operation.Node { return node }}, Module())
	_ = listener.Close()
	const tlsHandshake = 0x16
	if got := <-first; got != tlsHandshake {
		t.Errorf("the CQL connection began with %#x instead of a TLS handshake: %s", got, &errs)
	}
}

// TestSizeInputsGivenInTwoWays compares the plans for inputs that a flag, a need file or the table itself can give.
func TestSizeInputsGivenInTwoWays(t *testing.T) {
	dir := t.TempDir()
	saved, err := os.ReadFile(savedMeasurement)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"plain.json": string(saved),
		"ttl.json":   strings.Replace(string(saved), `"ttl_seconds": 0`, `"ttl_seconds": 2592000`, 1),
		"need.yaml":  "tables: [{profile: plain.json, rate: 20k, replicas: 5, data: 1b, growth: 1m, ttl: 90d, hot: 10%}]",
	} {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	plan := func(line string) string {
		code, out, errs := run("size " + dir + "/" + line)
		if code != 0 {
			t.Fatalf("%s: %s", line, errs)
		}
		return regexp.MustCompile(`(?m)^    ctl size .*$`).ReplaceAllString(out, "") // it repeats the command line
	}
	for one, other := range map[string]string{
		"ttl.json --rate 10k":                    "plain.json --rate 10k --ttl 30d",
		"ttl.json --rate 10k --data 1b":          "plain.json --rate 10k --data 1b --ttl 720h",
		"ttl.json --rate 10k --ttl 0":            "plain.json --rate 10k",
		"plain.json --rate 10k --data 2b":        "plain.json --rate 10000 --data 1TB", // a row has 500 bytes
		"plain.json --rate 10k --growth 2m":      "plain.json --rate 10k --growth 1GB",
		"plain.json --rate 1k --data 1b --ttl 0": "plain.json --rate 1k --data 1b --growth 0",
		"need.yaml":                              "plain.json --rate 20k --replicas 5 --data 1b --growth 1m --ttl 90d --hot 10%",
	} {
		if got, want := plan(one), plan(other); got != want {
			t.Errorf("%s:\n%s\n%s:\n%s", one, got, other, want)
		}
	}
}
