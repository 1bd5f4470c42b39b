package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/report"
	"helenus/internal/pause"
)

func downCmd(c *cli.Context) *cobra.Command {
	f := &upFlags{}
	cmd := &cobra.Command{
		Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error { return runDown(cmd.Context(), c, f) },
	}
	f.register(cmd, "Kill only this node with SIGKILL; up --node restarts it")
	return cmd
}

func runDown(ctx context.Context, c *cli.Context, f *upFlags) error {
	l := lab{f.dir}
	if err := f.checkLab(l); err != nil {
		return err
	}
	if !exists(l.dir) {
		return showDown(c, l, nil, fmt.Sprintf("There is no lab in %s.", l.dir))
	}

	unlock, err := l.open()
	if err != nil {
		return err
	}
	defer unlock()

	existing, err := l.nodes()
	if err != nil {
		return err
	}
	if f.single() {
		if err := f.checkNode(l, len(existing)); err != nil {
			return err
		}
	}

	var nodes, ending []*upNode
	for _, n := range existing {
		if f.node != 0 && f.node != n.number {
			continue
		}
		one, err := loadNode(n)
		if err != nil {
			return err
		}
		nodes = append(nodes, one)
		if one.wasRunning {
			ending = append(ending, one)
		}
	}

	signal := syscall.SIGTERM
	if f.node != 0 {
		signal = syscall.SIGKILL
	}
	if err := stopNodes(ctx, ending, signal, f.timeout); err != nil {
		return err
	}
	for _, n := range nodes {
		if err := n.removePID(); err != nil {
			return err
		}
	}

	if !f.single() && len(nodes) > 0 {
		retire(c, nodes[0].at)
	}
	return showDown(c, l, nodes, downMessage(c, f, l, len(ending)))
}

func downMessage(c *cli.Context, f *upFlags, l lab, ended int) string {
	switch {
	case f.node != 0 && ended == 0:
		return fmt.Sprintf("Node %d is not running.", f.node)
	case f.node != 0:
		return fmt.Sprintf("Node %d was killed; the other nodes will notice within 20 seconds. Restart it with %s up "+
			"--node %d%s.", f.node, c.Name, f.node, l.flag())
	case ended == 0:
		return "Helenus is not running."
	}
	return fmt.Sprintf("Helenus is down; its data remains in %s.", l.dir)
}

func showDown(c *cli.Context, l lab, nodes []*upNode, text string) error {
	out := labReport{State: "down", Already: true, Dir: l.dir, Nodes: []labNodeReport{}}
	for _, n := range nodes {
		one := n.report("down")
		one.PID, one.Already = 0, !n.wasRunning
		out.Already = out.Already && one.Already
		out.Nodes = append(out.Nodes, one)
	}
	return c.Print(out, func(w io.Writer) { fmt.Fprintln(w, text) })
}

// stopNodes sends signal to the nodes' processes and waits for them to exit. After the timeout it returns an error. It
// does not follow up with SIGKILL, because an agent that is slow to exit is probably still flushing its memtables.
func stopNodes(ctx context.Context, nodes []*upNode, signal syscall.Signal, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, n := range nodes {
		if err := syscall.Kill(n.process.PID, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("stop node %d, process %d: %w", n.number, n.process.PID, err)
		}
	}
	for {
		var left []string
		for _, n := range nodes {
			if n.process.alive() {
				left = append(left, fmt.Sprintf("process %d of node %d is still running after %s; see %s",
					n.process.PID, n.number, timeout, n.logFile()))
			}
		}
		if len(left) == 0 {
			return nil
		}
		if !pause.For(ctx, upPoll) {
			return report.Errorf(report.Timeout, "%s", strings.Join(left, "\n"))
		}
	}
}
