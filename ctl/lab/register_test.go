package lab

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

func TestRegistration(t *testing.T) {
	at := addresses{AdminHost: "127.0.0.1", AdminPort: 7199, CQLHost: "127.0.0.1", CQLPort: 9042}
	node := operation.Handlers{operation.Identity.By(func(context.Context, report.Empty) (report.Identity, error) {
		self := report.Contact{HostID: "a", Address: "127.0.0.1", CQLAddress: at.cql()}
		return report.Identity{ClusterID: "1", Self: self, Members: []report.Contact{self}}, nil
	})}
	const prod = "cluster: prod\nclusters:\n  prod: {address: 203.0.113.1}\n"
	for _, tt := range []struct {
		name, before           string
		flags, warning         string
		whileUp, whenDown, lab string // the default cluster at two times, and the address of the entry lab
	}{
		{name: "no file", whileUp: "lab", lab: at.admin()},
		{"another default", prod, " --cluster lab", "WARNING: the default cluster is prod", "prod", "prod", at.admin()},
		{"the user's own lab", prod + "  lab: {address: 203.0.113.2}\n", " -h 127.0.0.1",
			"another cluster with that name", "prod", "prod", "203.0.113.2"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := contextWithConfig(t, tt.before, node)
			address := func(name string) (found, address string) {
				f, err := c.ConfigFile()
				if err != nil {
					t.Fatal(err)
				}
				if cluster, _ := f.Cluster(name); cluster != nil {
					return cluster.Name, cluster.Address
				}
				return "", ""
			}

			nodes := []*upNode{{at: at}}
			register(t.Context(), c, nodes)
			r := register(t.Context(), c, nodes) // which finds its own entry
			var out strings.Builder
			r.warn(c, &out, r.flags(at))
			isWarned := strings.Contains(out.String(), tt.warning) && (out.Len() > 0) == (tt.warning != "")
			if r.flags(at) != tt.flags || !isWarned {
				t.Errorf("flags %q, output %q", r.flags(at), &out)
			}

			whileUp, _ := address("")
			retire(c, at)
			whenDown, _ := address("")
			if _, lab := address("lab"); whileUp != tt.whileUp || whenDown != tt.whenDown || lab != tt.lab {
				t.Errorf("default %q and then %q, lab at %q", whileUp, whenDown, lab)
			}
		})
	}
}

// contextWithConfig returns the Context of a user whose ctl.yaml has the given text, or who has none if that is empty.
func contextWithConfig(t *testing.T, text string, node operation.Node) (c *cli.Context) {
	home := t.TempDir()
	if text != "" {
		dir := filepath.Join(home, ".config", "helenus")
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "ctl.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	env := cli.Env{Getenv: func(name string) string { return map[string]string{"HOME": home}[name] },
		Dial: func(string) operation.Node { return node }}
	cli.Build(env, cli.Module{Commands: func(built *cli.Context) []*cobra.Command {
		c = built
		return nil
	}})
	return c
}
