package stress

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"helenus/ctl/cli"
	"helenus/internal/escape"
	"helenus/stress/sizing"
)

// exitInconclusive is the exit code of a verification that has neither passed nor failed.
const exitInconclusive = 3

func (f *sizeFlags) runVerification(ctx context.Context, c *cli.Context, catalog *sizing.Catalog) error {
	candidate, err := sizing.Candidate(&f.need, catalog, f.choice)
	if err != nil {
		return cli.Error(err)
	}
	cluster, err := f.prepareExperiment(ctx, c)
	if err != nil {
		return err
	}

	v, err := sizing.Verify(ctx, cluster, f.experiment, candidate, f.extent)
	if v == nil {
		return cli.Errorf("verify %s: %v", candidate.Title(), err)
	}

	// Reaching the verdict has taken hours, so print it even if something else has failed.
	if printErr := c.Print(v, v.WriteText); printErr != nil {
		return printErr
	}
	if f.html != "" {
		if err := writeFile(f.html, v.WriteHTML); err != nil {
			return cli.Errorf("--html: %v", err)
		}
	}

	switch {
	case err != nil:
		return cli.Error(err)
	case v.Verdict == sizing.Fail:
		return cli.Exit(cli.ExitFailure, nil)
	case v.Verdict == sizing.Inconclusive:
		return cli.Exit(exitInconclusive, nil)
	}
	return nil
}

// verifyCommand returns the command line that verifies an answer for the same need.
func (f *sizeFlags) verifyCommand(cmd *cobra.Command, a *sizing.Answer) string {
	words := []string{"ctl size", escape.Shell(f.saved)}
	replaced := []string{"type", "nodes-per-zone", "datacenter", "top", "html"}
	cmd.LocalFlags().VisitAll(func(flag *pflag.Flag) {
		describesNeed := !slices.Contains(replaced, flag.Name) && f.measuring.Lookup(flag.Name) == nil &&
			f.running.Lookup(flag.Name) == nil
		if flag.Changed && describesNeed {
			words = append(words, "--"+flag.Name, escape.Shell(flag.Value.String()))
		}
	})
	if a.Datacenter != "" {
		words = append(words, "--datacenter", escape.Shell(a.Datacenter))
	}
	return fmt.Sprintf("%s --type %s --nodes-per-zone %d --verify", strings.Join(words, " "), escape.Shell(a.Machine),
		a.NodesPerZone)
}
