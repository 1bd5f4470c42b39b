// Package manual writes the man pages of a program from its cobra commands.
//
// A page has the same text as the help of its command, so the two cannot differ. The commands "ctl man" and
// "helenus-agent man" call it, and make install and the packages run those.
package manual

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Write creates dir, and writes a page for each command of root's program to it. The page of "ctl config get" is
// ctl-config-get.1. It then prints how to read them.
func Write(root *cobra.Command, dir, version string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := writePages(root, dir, version); err != nil {
		return err
	}
	_, err := fmt.Fprintf(root.OutOrStdout(), "Read them with: man -l %s\n", filepath.Join(dir, pageName(root)+".1"))
	return err
}

func writePages(cmd *cobra.Command, dir, version string) error {
	if err := os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), []byte(page(cmd, version)), 0o644); err != nil {
		return err
	}
	for _, sub := range cmd.Commands() {
		if !sub.IsAvailableCommand() || sub.IsAdditionalHelpTopicCommand() {
			continue
		}
		if err := writePages(sub, dir, version); err != nil {
			return err
		}
	}
	return nil
}

func pageName(cmd *cobra.Command) string { return strings.ReplaceAll(cmd.CommandPath(), " ", "-") }

// roff escapes text for a man page, so that none of it is interpreted as a formatting command.
func roff(text string) string {
	text = strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\e`), "-", `\-`)
	if strings.HasPrefix(text, ".") || strings.HasPrefix(text, "'") {
		text = `\&` + text
	}
	return strings.ReplaceAll(strings.ReplaceAll(text, "\n.", "\n\\&."), "\n'", "\n\\&'")
}

// page returns the man(7) page of one command.
func page(cmd *cobra.Command, version string) string {
	var out strings.Builder
	section := func(name string) { fmt.Fprintf(&out, ".SH %s\n", name) }

	fmt.Fprintf(&out, ".TH %q 1 \"\" %q \"Helenus\"\n", strings.ToUpper(pageName(cmd)), "Helenus "+version)
	fmt.Fprint(&out, ".nh\n.ad l\n") // hyphenation would split paths and flags
	section("NAME")
	fmt.Fprintf(&out, "%s \\- %s\n", roff(pageName(cmd)), roff(cmd.Short))
	section("SYNOPSIS")
	fmt.Fprintf(&out, ".B %s\n", roff(cmd.UseLine()))
	if cmd.Long != "" {
		section("DESCRIPTION")
		fmt.Fprintln(&out, roff(cmd.Long))
	}

	flags := func(name string, set *pflag.FlagSet) {
		if !set.HasAvailableFlags() {
			return
		}
		section(name)
		set.VisitAll(func(f *pflag.Flag) {
			short := ""
			if f.Shorthand != "" {
				short = "-" + f.Shorthand + ", "
			}
			value, usage := pflag.UnquoteUsage(f)
			fmt.Fprintf(&out, ".TP\n.B %s\n%s\n", roff(strings.TrimSpace(short+"--"+f.Name+" "+value)), roff(usage))
		})
	}
	flags("OPTIONS", cmd.NonInheritedFlags())
	flags("GLOBAL OPTIONS", cmd.InheritedFlags())

	if cmd.HasAvailableSubCommands() {
		section("COMMANDS")
		for _, sub := range cmd.Commands() {
			if sub.IsAvailableCommand() {
				fmt.Fprintf(&out, ".TP\n.B %s\n%s\n", roff(sub.Name()), roff(sub.Short))
			}
		}
	}
	if cmd.Example != "" {
		section("EXAMPLES")
		fmt.Fprintf(&out, ".nf\n%s\n.fi\n", roff(cmd.Example))
	}
	return out.String()
}
