package cli

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"

	"helenus/ctl/cli/ctlconfig"
)

// clusterVariable selects a cluster of ctl.yaml, like --cluster.
const clusterVariable = "CTL_CLUSTER"

// Shell returns a command that runs an operator's command line with sh. Any ctl in that line inherits the selected
// cluster, because it would otherwise change the default one.
func (c *Context) Shell(ctx context.Context, line string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", line)
	if c.selected != "" {
		cmd.Env = append(cmd.Environ(), clusterVariable+"="+c.selected)
	}
	return cmd
}

// reminder tells the operator to repeat --cluster in the commands that the output suggests. It finds them by reading
// the output, because many come from nodes, which do not know the names in ctl.yaml.
type reminder struct {
	cluster      atomic.Pointer[string] // nil if a suggested command needs no --cluster
	hasSuggested atomic.Bool
}

// suggestion matches the start of a ctl command line, up to its first argument.
var suggestion = regexp.MustCompile(`\bctl\s+([a-z_-]+)`)

// Write implements io.Writer.
func (r *reminder) Write(text []byte) (int, error) {
	if r.cluster.Load() == nil || !bytes.Contains(text, []byte("ctl")) {
		return len(text), nil
	}

	for _, match := range suggestion.FindAllSubmatch(text, -1) {
		if word := string(match[1]); word != "--cluster" && !slices.Contains(localCommands, word) {
			r.hasSuggested.Store(true)
		}
	}
	return len(text), nil
}

// print prints the reminder if the output has suggested a command.
func (r *reminder) print(w io.Writer) {
	if r.hasSuggested.Load() {
		fmt.Fprintf(w, "Note: add --cluster %s to the ctl commands above; they do not go to that cluster by default.\n",
			*r.cluster.Load())
	}
}

// remindOfCluster turns the reminder on if a command without --cluster would not go to the selected cluster. Output for
// programs has none, and the runs on selected members leave it to the command that has started them.
func (c *Context) remindOfCluster(f *ctlconfig.File) {
	if c.selected == "" || c.AsNodetool() || c.Output != "text" || c.gateway != nil {
		return
	}

	implied := c.Getenv(clusterVariable)
	if usual, _ := f.Cluster(""); usual != nil {
		implied = cmp.Or(implied, usual.Name)
	}
	if !strings.EqualFold(implied, c.selected) {
		c.reminder.cluster.Store(&c.selected)
	}
}
