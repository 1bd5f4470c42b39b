package ctl

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
)

func manCmd(c *cli.Context) *cobra.Command {
	return cli.Define("man <directory>", "Write man pages for all commands to a directory", "ctl man ./man",
		&cobra.Command{
			RunE: func(cmd *cobra.Command, args []string) error {
				if len(args) != 1 {
					return cli.Usagef("man requires a directory")
				}
				if err := os.MkdirAll(args[0], 0o755); err != nil {
					return cli.Errorf("%v", err)
				}
				if err := writeManual(c, cmd.Root(), args[0]); err != nil {
					return cli.Errorf("%v", err)
				}
				fmt.Fprintf(c.Out, "Read them with: man -l %s\n", filepath.Join(args[0], "ctl.1"))
				return nil
			},
		})
}

func writeManual(c *cli.Context, cmd *cobra.Command, dir string) error {
	if err := os.WriteFile(filepath.Join(dir, pageName(cmd)+".1"), []byte(manual(cmd, c.Version)), 0o644); err != nil {
		return err
	}
	for _, sub := range cmd.Commands() {
		if !sub.IsAvailableCommand() || sub.IsAdditionalHelpTopicCommand() {
			continue
		}
		if err := writeManual(c, sub, dir); err != nil {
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

// manual returns the man(7) page of one command.
func manual(cmd *cobra.Command, version string) string {
	var out strings.Builder
	section := func(name string) { fmt.Fprintf(&out, ".SH %s\n", name) }

	fmt.Fprintf(&out, ".TH %q 1 \"\" %q \"Helenus\"\n", strings.ToUpper(pageName(cmd)), "Helenus "+version)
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
			fmt.Fprintf(&out, ".TP\n.B %s\n%s\n", roff(short+"--"+f.Name), roff(f.Usage))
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
	return out.String()
}
