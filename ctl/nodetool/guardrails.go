package nodetool

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// guardrail is what nodetool shows as one guardrail: a single setting, or the fail and warn settings of a threshold, in
// that order.
type guardrail struct {
	Name     string           `json:"name"`
	Category string           `json:"category"`
	Settings []report.Setting `json:"settings"`
}

// guardrailCategories is in output order.
var guardrailCategories = []string{"flags", "values", "thresholds", "others"}

// fetchGuardrails returns the node's guardrails by category and name. If expand is set, each has a single setting.
func fetchGuardrails(ctx context.Context, n operation.Node, expand bool) (out []guardrail, err error) {
	all, err := operation.Settings.Ask(ctx, n, report.Empty{})
	paired := strings.NewReplacer("_warn_threshold", "_threshold", "_fail_threshold", "_threshold")
	for _, s := range all.Settings { // sorted by name, so fail comes before warn
		g := guardrail{Name: s.Name, Category: categoryOf(s), Settings: []report.Setting{s}}
		if !expand {
			g.Name = paired.Replace(s.Name)
		}
		if i := slices.IndexFunc(out, func(o guardrail) bool { return o.Name == g.Name }); i >= 0 {
			out[i].Settings = append(out[i].Settings, s)
		} else if s.Guardrail {
			out = append(out, g)
		}
	}
	slices.SortStableFunc(out, func(a, b guardrail) int {
		return slices.Index(guardrailCategories, a.Category) - slices.Index(guardrailCategories, b.Category)
	})
	return out, err
}

func categoryOf(s report.Setting) string {
	switch s.Name[strings.LastIndexByte(s.Name, '_')+1:] {
	case "threshold":
		return "thresholds"
	case "enabled", "warned", "ignored", "disallowed":
		if s.Value == "true" || s.Value == "false" {
			return "flags"
		}
		return "values"
	}
	return "others"
}

// text formats the value as nodetool does.
func (g guardrail) text() string {
	if g.Category == "values" {
		return listText(strings.Fields(g.Settings[0].Value))
	}
	var values []string
	for _, s := range g.Settings {
		values = append(values, cmp.Or(s.Value, "null"))
	}
	if len(values) == 1 {
		return values[0]
	}
	return listText(values)
}

// findGuardrail accepts the name of a threshold as well as the name of one of its settings.
func findGuardrail(ctx context.Context, n operation.Node, name string) (guardrail, error) {
	half := strings.HasSuffix(name, "_warn_threshold") || strings.HasSuffix(name, "_fail_threshold")
	all, err := fetchGuardrails(ctx, n, half)
	if i := slices.IndexFunc(all, func(g guardrail) bool { return g.Name == name }); i >= 0 {
		return all[i], nil
	}
	return guardrail{}, cmp.Or(err, cli.Usagef("Guardrail %s not found.", name))
}

func getGuardrailsCmd(c *cli.Context) *cobra.Command {
	var category string
	var expand bool
	cmd := &cobra.Command{Args: cli.MaxArgs(1), RunE: func(cmd *cobra.Command, args []string) error {
		switch {
		case category != "" && !slices.Contains(guardrailCategories, category):
			return cli.Usagef("--category must be one of: %s", strings.Join(guardrailCategories, ", "))
		case category != "" && len(args) > 0:
			return cli.Usagef("Do not specify additional arguments when --category/-c is set.")
		}

		return cli.PrintResult(cmd.Context(), c, func(ctx context.Context) ([]guardrail, error) {
			if len(args) > 0 {
				g, err := findGuardrail(ctx, c.Node(), args[0])
				return []guardrail{g}, err
			}
			all, err := fetchGuardrails(ctx, c.Node(), expand)
			return slices.DeleteFunc(all, func(g guardrail) bool {
				return g.Category != cmp.Or(category, g.Category)
			}), err
		}, func(w io.Writer, all []guardrail) {
			t := &cli.Columns{}
			for _, g := range all {
				if len(args) > 0 {
					t.Add(g.text())
				} else {
					t.Add(g.Name, g.text())
				}
			}
			t.Write(w, " ")
		})
	}}

	cmd.Long = "A threshold is printed as [fail, warn]."
	cmd.Flags().StringVarP(&category, "category", "c", "",
		"Print only one category: "+strings.Join(guardrailCategories, ", "))
	cmd.Flags().BoolVar(&expand, "expand", false, "List the fail and warn settings of each threshold separately")
	return cmd
}

func setGuardrailsCmd(c *cli.Context) *cobra.Command {
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, args []string) error {
		if len(args) < 2 {
			return cli.Usagef("setguardrailsconfig requires a guardrail and its values")
		}

		ctx := cmd.Context()
		values := args[1:]
		g, err := findGuardrail(ctx, c.Target(), args[0])
		if err != nil {
			return err
		}

		if g.Category == "values" {
			values = []string{strings.Join(values, ",")}
		}
		if len(values) != len(g.Settings) {
			return cli.Usagef("%s is expecting %d argument values. Getting %d instead.", g.Name, len(g.Settings),
				len(values))
		}

		for i, value := range values {
			if value == "null" || value == "[]" {
				value = ""
			}
			change := report.SettingChange{Name: g.Settings[i].Name, Value: value}
			if _, err := operation.ChangeSetting.Ask(ctx, c.Node(), change); err != nil && i > 0 {
				return cli.Errorf("%s was changed, but not %v", g.Settings[0].Name, err)
			} else if err != nil {
				return err
			}
		}
		return c.Print(report.Empty{}, func(io.Writer) {})
	}}

	cmd.Long = `A threshold takes two values: first the one that fails a request, then the one that warns. -1
removes a limit on a count, and null a limit on a size or time; null also empties a list.`
	return cmd
}
