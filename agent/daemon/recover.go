package daemon

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"helenus/agent"
	"helenus/agent/config"
	"helenus/agent/recovery/offline"
	"helenus/internal/escape"
)

// recoverFlags is a command line of helenus-agent recover.
type recoverFlags struct {
	file    string
	set     overrides
	yes     bool
	request offline.Request
}

func (p Program) recoverCommand() *cobra.Command {
	cmd := define("recover [--rejoin | --keep-data | --restored]", "Diagnose and repair a node that does not start", `
Without an action, the command changes nothing. It reads the node's directories, asks the other
members, and prints what is wrong and what to do. An action says what it loses, and asks first. The
node must be stopped; for a running node, use "ctl recover".`, `
  sudo helenus-agent recover
  sudo helenus-agent recover --rejoin
  sudo helenus-agent recover --keep-data --lost /mnt/disk2/data
  sudo helenus-agent recover --restored --yes`)

	x := &recoverFlags{set: overrides{}}
	f := cmd.Flags()
	f.StringVar(&x.file, "config", "", "Read the configuration from this `file` (default "+defaultConfigPath+")")
	x.set.addFlag(cmd, "Override a setting")
	f.BoolVar(&x.yes, "yes", false, "Carry out the action without asking")
	f.Func("lost", "Confirm that this missing `directory` is permanently lost, and not just unmounted (repeatable)",
		func(dir string) error {
			x.request.Lost = append(x.request.Lost, filepath.Clean(dir))
			return nil
		})

	actions := map[offline.Action]*bool{}
	for action, help := range map[offline.Action]string{
		offline.Rejoin:   "Set this node's data aside, and replace the node with data from the other replicas",
		offline.KeepData: "Keep this node's data after a lost directory, a rollback, diverged metadata or --rejoin",
		offline.Restored: "Confirm that all nodes were restored from volume snapshots; run it on each",
	} {
		actions[action] = f.Bool(string(action), false, help)
	}

	cmd.Args = noArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := x.chooseAction(actions); err != nil {
			return err
		}
		return p.recoverNode(cmd.Context(), x)
	}
	return cmd
}

// chooseAction sets the action of the request from the values of the actions' flags.
func (f *recoverFlags) chooseAction(actions map[offline.Action]*bool) error {
	maps.DeleteFunc(actions, func(_ offline.Action, isGiven *bool) bool { return !*isGiven })
	switch {
	case len(actions) > 1:
		return errors.New("choose one of --rejoin, --keep-data and --restored")
	case len(actions) == 0 && (f.yes || len(f.request.Lost) > 0):
		return errors.New("--yes and --lost need an action: --rejoin, --keep-data or --restored")
	}
	for action := range actions {
		f.request.Action = action
	}
	return nil
}

// command returns the command line that selects the same node.
func (f *recoverFlags) command() string {
	command := "helenus-agent recover"
	if f.file != "" {
		command += " --config " + quoteIfNeeded(f.file)
	}
	for _, name := range slices.Sorted(maps.Keys(f.set)) {
		command += " --set " + quoteIfNeeded(name+"="+f.set[name])
	}
	return command
}

func quoteIfNeeded(word string) string {
	if strings.ContainsAny(word, " \t\"'[]{}") {
		return strconv.Quote(word)
	}
	return word
}

// recoverNode implements "helenus-agent recover".
func (p Program) recoverNode(ctx context.Context, x *recoverFlags) error {
	file := findConfig(x.file)
	loaded, err := load(file, x.set)
	if err != nil {
		return err
	}
	if err := requireConfig(file, loaded); err != nil {
		return err
	}

	q := x.request
	q.Out = escape.NewWriter(os.Stdout) // it quotes other nodes
	q.Command = x.command()
	q.ConfigFile = quoteIfNeeded(x.file)
	q.Keep = configuredPaths(file, loaded)
	q.CheckHost = func() error {
		return cmp.Or(checkSandbox(file, directories(&loaded.Config)), checkResources(&loaded.Config))
	}
	if !x.yes {
		q.Confirm = func() error { return confirm(ctx) }
	}

	// The command prints its findings itself, and a node's warnings would only repeat them.
	quiet := loaded.Config
	quiet.LogLevel = slog.LevelError.String()
	env, err := p.environment(file, loaded, slog.New(logHandler(os.Stderr, quiet)))
	if err != nil {
		return err
	}
	return asOwner(file, directories(&loaded.Config), func() error { return agent.Recover(ctx, loaded.Config, env, q) })
}

// configuredPaths returns the configuration's files, and whatever a setting would name if it were a path. For a
// symbolic link, it also returns the target.
func configuredPaths(file string, loaded *config.Loaded) (paths []string) {
	names := []string{filepath.Base(file), locationName, "cassandra-topology.properties", "feeds"}
	for _, o := range loaded.Origins {
		names = append(names, o.Value)
	}
	for _, tls := range []*config.TLS{&loaded.Config.ClientTLS.TLS, &loaded.Config.NodeTLS.TLS} {
		names = append(names, tls.KeyFile, tls.TrustFile, tls.KeyPassword.File, tls.TrustPassword.File)
	}

	for _, name := range names {
		path, err := filepath.Abs(resolve(file, name))
		if err != nil || name == "" {
			continue
		}

		paths = append(paths, path, resolve(file, name))
		if target, err := filepath.EvalSymlinks(path); err == nil {
			paths = append(paths, target)
		}
	}
	return paths
}

// confirm asks whether to go on.
func confirm(ctx context.Context) error {
	fmt.Print("\nGo on? [y/N] ")
	answers := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n') // an error is no yes
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()

	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return errors.New("nothing was changed, because the answer was not yes; in a script, add --yes")
}
