package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/test/testenv"
)

const referenceHeader = `# Command reference

    ctl help backup enable      # what one command and its flags do, with an example

This page lists every command of [ctl](ctl.md) with its arguments and flags. Those marked * also
[run on several nodes](ctl.md#run-a-command-on-several-nodes), with the flags named there. A command's name links to
its special cases and refusals, if it has any.

<!-- Generated from the commands' help by: go test ./ctl -run TestCommandReference -rewrite -->
`

// TestCommandReference checks that docs/operations/commands.md has every command and flag. -rewrite updates it.
func TestCommandReference(t *testing.T) {
	const page = "../docs/operations/commands.md"
	root, _ := cli.Build(Env{}, modules()...)
	want := reference(root)
	if testenv.Rewrite() {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(page); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v); run go test ./ctl -run TestCommandReference -rewrite", page, err)
	}
}

func reference(root *cobra.Command) string {
	var out strings.Builder
	cell := strings.NewReplacer("|", `\|`).Replace
	out.WriteString(referenceHeader)
	out.WriteString("\n## Global flags\n\n| flag | meaning |\n|---|---|\n")
	root.PersistentFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			fmt.Fprintf(&out, "| `%s` | %s |\n", flagName(f), cell(f.Usage))
		}
	})
	for _, topic := range root.Groups() {
		fmt.Fprintf(&out, "\n## %s\n\n", topic.ID)
		for _, top := range root.Commands() {
			if top.GroupID != topic.ID || top.Hidden {
				continue
			}
			eachCommand(top, func(cmd *cobra.Command) { out.WriteString(referenceEntry(cmd)) })
		}
	}

	out.WriteString("\n## Details\n")
	eachCommand(root, func(cmd *cobra.Command) {
		if cli.Details(cmd) != "" {
			fmt.Fprintf(&out, "\n### %s\n\n%s\n", cmd.CommandPath(), detailsInMarkdown(cmd))
		}
	})
	return out.String()
}

// heading matches a heading in a command's details.
var heading = regexp.MustCompile(`(?m)^== (.*) ==$`)

// detailsInMarkdown returns the whole description in a command's help, because the details continue it.
func detailsInMarkdown(cmd *cobra.Command) string {
	details := cli.Details(cmd)
	description := strings.TrimSpace(strings.TrimSuffix(cmd.Long, details))
	description = strings.NewReplacer("<", "&lt;", "\n  ", "\n    ").Replace(description)
	return description + "\n\n" + heading.ReplaceAllString(details, "#### $1")
}

// TestDetailsBelongToCommands checks that no file of details is left behind when its command is renamed.
func TestDetailsBelongToCommands(t *testing.T) {
	files, err := filepath.Glob("cli/help/*.txt")
	if err != nil {
		t.Fatal(err)
	}

	root, _ := cli.Build(Env{}, modules()...)
	used := 0
	eachCommand(root, func(cmd *cobra.Command) {
		if details := cli.Details(cmd); details != "" && strings.HasSuffix(cmd.Long, details) {
			used++
		}
	})
	if used != len(files) {
		t.Errorf("cli/help has %d files, but %d commands have details", len(files), used)
	}
}

// selectsNodes reports whether a flag is one of those that many commands have to run on several nodes.
func selectsNodes(cmd *cobra.Command, f *pflag.Flag) bool {
	all := "all"
	if other := cmd.Flags().Lookup("all-nodes"); other != nil && !other.Hidden { // --all has another meaning
		all = "all-nodes"
	}
	selection := []string{all, "dc", "rack"}
	lacks := func(name string) bool { return cmd.Flags().Lookup(name) == nil }
	return slices.Contains(selection, f.Name) && !slices.ContainsFunc(selection, lacks)
}

// referenceEntry returns a list item with the command's synopsis, summary and own flags.
func referenceEntry(cmd *cobra.Command) string {
	var flags []string
	mark := ""
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		switch {
		case f.Hidden:
		case selectsNodes(cmd, f):
			mark = `\*`
		default:
			flags = append(flags, "`"+flagName(f)+"`")
		}
	})
	synopsis := strings.TrimPrefix(cmd.Parent().CommandPath()+" "+cmd.Use, "ctl ")
	name := "`" + synopsis + "`"
	if cli.Details(cmd) != "" {
		name = "[" + name + "](#" + strings.ReplaceAll(cmd.CommandPath(), " ", "-") + ")"
	}
	entry := fmt.Sprintf("- **%s**%s %s.", name, mark, cmd.Short)
	if len(flags) > 0 {
		entry += "<br>" + strings.Join(flags, " ")
	}
	return entry + "\n"
}

func flagName(f *pflag.Flag) string {
	if f.Shorthand != "" {
		return "-" + f.Shorthand + "/--" + f.Name
	}
	return "--" + f.Name
}
