package cli

import (
	"embed"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// details has the special cases, refusals and remedies of some commands, which continue their help. The file of
// "ctl backup status" is help/backup-status.txt. The command reference includes the files, so they are valid Markdown,
// except that a heading is written "== Heading ==".
//
//go:embed help/*.txt
var details embed.FS

// Details returns the last part of a command's help, or "" if the command has no file in the directory help.
func Details(cmd *cobra.Command) string {
	name := strings.Join(strings.Fields(cmd.CommandPath())[1:], "-")
	text, _ := details.ReadFile("help/" + name + ".txt") // most commands have no file
	return strings.TrimRight(string(text), "\n")
}

// addDetails appends the details of cmd and of all its subcommands to their help.
func addDetails(cmd *cobra.Command) {
	if text := Details(cmd); text != "" {
		cmd.Long = strings.TrimSpace(cmd.Long) + "\n\n" + text
	}
	for _, sub := range cmd.Commands() {
		addDetails(sub)
	}
}

// everyday lists the commands that ctl --help shows. It must fit on a screen; ctl help all shows the others.
var everyday = []struct{ heading, commands string }{
	{"Try it", "up down cql stress"},
	{"Inspect", "status top statements doctor info tablestats jobs"},
	{"Change the cluster", "join-token decommission removenode replication balance rolling maintenance config"},
	{"Protect data", "backup restore repair recover"},
	{"Move data", "feed load migrate"},
}

// shortenHelp makes the help of root list only the everyday commands, and adds "help all" for the complete list.
func (c *Context) shortenHelp(root, help *cobra.Command) {
	fullHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		// A script may search the output of nodetool help for any command.
		if cmd == root && !c.AsNodetool() {
			printEveryday(root)
			return
		}
		fullHelp(cmd, args)
	})
	commandHelp := help.Run
	help.Run = func(cmd *cobra.Command, args []string) {
		if slices.Equal(args, []string{"all"}) {
			fullHelp(root, nil)
			return
		}
		commandHelp(cmd, args)
	}
}

func printEveryday(root *cobra.Command) {
	w := root.OutOrStdout()
	summaries := map[string]string{}
	for _, cmd := range root.Commands() {
		summaries[cmd.Name()] = cmd.Short
	}
	fmt.Fprintf(w, "%s.\n\nUsage: ctl [-h HOST] [-o json] COMMAND\n", root.Short)
	for _, group := range everyday {
		fmt.Fprintf(w, "\n%s:\n", group.heading)
		for name := range strings.FieldsSeq(group.commands) {
			fmt.Fprintf(w, "  %-13s %s\n", name, summaries[name])
		}
	}
	fmt.Fprint(w, `
"ctl help COMMAND" explains a command, with an example.
"ctl help all" lists all commands, including nodetool's, and the global flags.
`)
}
