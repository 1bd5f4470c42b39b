package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/escape"
	"helenus/internal/yaml"
)

func TestHostileTextIsEscaped(t *testing.T) {
	const name = "a\x1b]0;x\a\u009b2J\x7f\u202e\r\nforged"
	show := Module{Commands: func(c *Context) []*cobra.Command {
		return []*cobra.Command{{Use: "show", RunE: func(*cobra.Command, []string) error {
			return errors.Join(errors.New(name), c.Print(map[string]string{"name": name}, func(w io.Writer) {
				var table Columns
				table.Add(name)
				table.Extend(name)
				table.Write(w, " ")
				WriteTable(w, []string{name}, [][]string{{name}})
				fmt.Fprintf(w, "%.10s\n", name)
			}))
		}}}
	}}
	for _, format := range []string{"text", "json", "yaml"} {
		var out, errs strings.Builder
		Run(t.Context(), Env{Args: []string{"show", "-o", format}, Out: &out, Err: &errs}, show)
		if all := out.String() + errs.String(); escape.Needed([]byte(all)) || errs.Len() == 0 {
			t.Errorf("%s: %q", format, all)
		}
		var got string
		switch format {
		case "text":
			if strings.Count(out.String(), "\n") != 4 {
				t.Errorf("forged rows: %q", &out)
			}
			continue
		case "json":
			var decoded map[string]string
			_ = json.Unmarshal([]byte(out.String()), &decoded)
			got = decoded["name"]
		case "yaml":
			root, _ := yaml.Parse([]byte(out.String()))
			if entries, _ := root.Entries(); len(entries) == 1 {
				got, _ = entries[0].Value.Scalar()
			}
		}
		if got != name {
			t.Errorf("%s: %q has the name %q", format, &out, got)
		}
	}
}

func TestNodeCannotForgeLines(t *testing.T) {
	const name, pem = "a\nforged", "-----BEGIN\n-----END\n"
	keyspaces := []report.Keyspace{{Name: name, Options: map[string]string{name: name}}}
	node := operation.Handlers{
		operation.DescribeCluster.By(func(context.Context, report.Empty) (report.Cluster, error) {
			return report.Cluster{Keyspaces: keyspaces}, nil
		}),
		operation.Certificates.By(func(context.Context, report.Empty) (report.Certificates, error) {
			return report.Certificates{Trusted: pem}, report.Errorf(report.NotFound, "%s", name)
		}),
	}
	show := Module{Commands: func(c *Context) []*cobra.Command {
		return []*cobra.Command{{Use: "show", RunE: func(cmd *cobra.Command, _ []string) error {
			n := Member(c.Node(), "other")
			cluster, _ := operation.DescribeCluster.Ask(cmd.Context(), n, report.Empty{})
			certificates, err := operation.Certificates.Ask(cmd.Context(), n, report.Empty{})
			if certificates.Trusted != pem || report.KindOf(err) != report.NotFound {
				t.Errorf("got %q and %v", certificates.Trusted, err)
			}
			if exact := cluster.Keyspaces[0].Name == name; exact != (c.Output == "json") {
				t.Errorf("for %s the name is %q", c.Output, cluster.Keyspaces[0].Name)
			}
			_ = c.Print(cluster, func(w io.Writer) { fmt.Fprintln(w, cluster.Keyspaces, err) })
			return errors.New(name)
		}}}
	}}
	for _, format := range []string{"text", "json"} {
		var out strings.Builder
		Run(t.Context(), Env{Args: []string{"show", "-o", format}, Out: &out, Err: &out,
			Dial: func(string) operation.Node { return node }}, show)
		if strings.Contains(out.String(), "\nforged") || !strings.Contains(out.String(), "forged") {
			t.Errorf("%s: %s", format, &out)
		}
	}
	if keyspaces[0].Name != name {
		t.Error("the node's own value was changed")
	}
}

func TestSSHRefusesHostileHosts(t *testing.T) {
	for _, host := range []string{"", "-oProxyCommand=x", "a$(x)", "a b", "root@a", "`x`", "fe80::1%$(x)", "a\n"} {
		if _, _, err := sshRoute("me@jump", host); err == nil {
			t.Errorf("%q is accepted", host)
		}
	}
	for _, host := range []string{"10.0.0.1", "::1", "fe80::1%eth0", "db_1.example-a.org"} {
		if _, _, err := sshRoute("me@jump", host); err != nil {
			t.Error(err)
		}
	}
}
