// Package ctl is the operators' tool: its verbs, their output, and labs (several nodes on
// this machine).
//
// Each verb is a cobra command; there is one file for each group of verbs. If nodetool has
// the verb, the output looks like nodetool's. cmd/ctl calls Run. The package reaches nodes
// through internal/operation, and never reads their files.
package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/ctl/helenus"
	"helenus/internal/operation"
	"helenus/internal/report"
)

// The exit codes, as nodetool's.
const (
	exitDone    = 0
	exitBadUse  = 1 // the command cannot be carried out as it stands
	exitFailure = 2 // the node failed
)

// Env is what a command works with.
type Env struct {
	Name string    // how this program was called, for what the operator may type next; empty: ctl
	Args []string  // without the program
	In   io.Reader // nil: empty
	Out  io.Writer
	Err  io.Writer
	// Getenv looks up a variable (locale, NO_COLOR, COLUMNS); nil: none is set.
	Getenv   func(string) string
	Terminal bool // Out is one
	// Size is how many columns and lines the terminal has; nil or 0: nobody knows.
	Size func() (width, height int)
	// Interrupts are Ctrl-C's, which end a command, but of a prompt only the
	// statement under way. Terminated is closed when a prompt shall end, too.
	Interrupts <-chan os.Signal
	Terminated <-chan struct{}
	Exe        string // path of this program; the agent lies beside it
	Version    string
	Dial       func(address string) operation.Node // nil: HTTP
	// NameOf is the name of an address, or the address; nil: the machine's resolver.
	NameOf func(address string) string

	member     string // host id of the member that the node at --host passes everything on to; empty: none
	forProgram bool   // the output is part of one for programs, and JSON
}

// command is the state that all verbs share.
type command struct {
	env       Env
	host      string
	port      int
	output    string
	printPort bool
	resolve   bool              // show names instead of addresses
	names     map[string]string // those that were asked for, by address
	selection selection
	cluster   string // of the user's file
	ssh       string // the host from which the node is reached; empty: this one
}

// errShown is returned by a verb that has told the operator already.
var errShown = errors.New("already told")

// usageError is a mistake of the operator.
type usageError struct{ error }

func badUse(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// obstacle is what stands in the way on this machine: no mistake in the
// command, so no pointer to help.
type obstacle struct{ error }

func blocked(format string, args ...any) error { return obstacle{fmt.Errorf(format, args...)} }

// Run carries out one command line and answers with the exit code.
func Run(ctx context.Context, env Env) int {
	if env.Dial == nil {
		env.Dial = func(address string) operation.Node { return helenus.New(address) }
	}
	if env.NameOf == nil {
		env.NameOf = nameOf
	}
	if env.Name == "" {
		env.Name = "ctl"
	}
	out := &checked{Writer: env.Out}
	env.Out = out
	c := &command{env: env, names: map[string]string{}}
	root := c.root()
	root.SetArgs(classicStress(nodetoolFlags(env.Args)))
	root.SetOut(env.Out)
	root.SetErr(env.Err)
	return c.explainAll(root.ExecuteContext(ctx), out)
}

func (c *command) root() *cobra.Command {
	root := &cobra.Command{
		Use:                        "ctl",
		Short:                      "Look after a Helenus cluster",
		Version:                    c.env.Version,
		SilenceErrors:              true,
		SilenceUsage:               true,
		SuggestionsMinimumDistance: 2,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			hint := ""
			if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
				hint = "; did you mean " + strings.Join(near, " or ") + "?"
			}
			return badUse("Found unexpected parameters: %v%s", args, hint)
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	flags := root.PersistentFlags()
	flags.Bool("help", false, "show what a command does") // -h is the host, as nodetool has it
	flags.StringVar(&c.cluster, "cluster", "", "a cluster of your ctl.yaml")
	flags.StringVarP(&c.host, "host", "h", "127.0.0.1", "address of the node's admin API")
	flags.IntVarP(&c.port, "port", "p", 7199, "port of the node's admin API")
	flags.StringVarP(&c.output, "output", "o", "text", "text, json or yaml")
	flags.BoolVar(&c.printPort, "print-port", false, "show nodes with their ports (-pp)")
	acceptNodetoolOptions(flags)
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return usageError{err} })
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := c.settle(cmd); err != nil {
			return err
		}
		if c.output != "text" && c.output != "json" && c.output != "yaml" {
			return badUse("unknown output %q: text, json or yaml", c.output)
		}
		if c.env.forProgram {
			c.output = "json"
		}
		if c.env.member == "" && c.selection.given() {
			return c.onMembers(cmd)
		}
		return nil
	}
	root.AddCommand(c.up(), c.down(), c.status(), c.info(), c.ring(), c.describeCluster(), c.describeRing(), c.getEndpoints(),
		c.gossipInfo(), c.failureDetector(), c.getSeeds(), c.reloadSeeds(), asks(c, operation.ReloadSSL, none(), silently), asks(c, operation.DisableGossip, none(), silently), asks(c, operation.EnableGossip, none(), silently), c.statusGossip(), c.statusBinary(), c.metadata(),
		c.flush(), c.compact(), c.verify(), c.scrub(), c.upgradeSSTables(), c.version(), c.jobs(), c.stress(), c.balance(), c.rolling(), c.assassinate(), c.viewBuildStatus(), c.proveView(), c.top(), c.clusters())
	for _, family := range [][]*cobra.Command{c.hints(), c.snapshots(), c.work(), c.movement(), c.files(), c.repairs(), c.compactions(), c.settings(), c.streaming(), c.accessVerbs(),
		{c.tableStats(), c.tableHistograms(), c.proxyHistograms(), c.profileLoad(), c.cql(), c.man()}} {
		root.AddCommand(family...)
	}
	c.addSelection(root)
	c.addPreviews(root)
	addMissingVerbs(root)
	c.completeNames(root)
	return root
}

func (c *command) getenv(name string) string {
	if c.env.Getenv == nil {
		return ""
	}
	return c.env.Getenv(name)
}

// node is the node that the flags point at.
func (c *command) node() operation.Node {
	address := net.JoinHostPort(c.host, strconv.Itoa(c.port))
	n := c.env.Dial(address)
	if c.ssh != "" {
		n = helenus.New(address).Through(c.throughSSH(c.ssh))
	}
	if gateway, ok := n.(operation.Gateway); ok && c.env.member != "" {
		return gateway.To(c.env.member)
	}
	return n
}

// explain tells an error and chooses the exit code.
func (c *command) explain(err error) int {
	var usage usageError
	var told *report.Error
	var unreachable *operation.Unreachable
	var inTheWay obstacle
	var end ending
	switch {
	case err == nil:
		return exitDone
	case errors.As(err, &end):
		if end.error != nil {
			fmt.Fprintf(c.env.Err, "ctl: %v\n", end.error)
		}
		return end.code
	case errors.Is(err, errShown):
		return exitBadUse
	case errors.As(err, &unreachable), errors.As(err, &inTheWay), report.KindOf(err) == report.Unsupported, report.KindOf(err) == report.Unreachable:
		fmt.Fprintf(c.env.Err, "ctl: %v\n", err)
		return exitBadUse
	case errors.As(err, &usage), errors.As(err, &told) && refusal(told.Kind):
		fmt.Fprintf(c.env.Err, "ctl: %v\nSee 'ctl help' or 'ctl help <command>'.\n", err)
		return exitBadUse
	}
	fmt.Fprintf(c.env.Err, "error: %v\n", err)
	return exitFailure
}

// refusal tells whether asking otherwise could help.
func refusal(kind report.ErrorKind) bool {
	switch kind {
	case report.Invalid, report.NotFound, report.Conflict, report.Forbidden:
		return true
	}
	return false
}
