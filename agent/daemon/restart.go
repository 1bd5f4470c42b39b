package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/meta"
)

// restartCheckTimeout exceeds the time that --check may wait for a cloud's metadata service.
const restartCheckTimeout = 45 * time.Second

// restartCheck returns a function that tests what a restart would run: the binary that is installed now, with this
// process's arguments. As a child of this process it has the same user, environment and sandbox as the service.
func restartCheck(args []string) func(context.Context, meta.Level) (report.RestartCheck, error) {
	// The path is looked up before an upgrade can replace or move the file.
	program, noProgram := os.Executable()
	slot := semaphore.NewWeighted(1)
	return func(ctx context.Context, need meta.Level) (report.RestartCheck, error) {
		if noProgram != nil {
			return report.RestartCheck{}, noProgram
		}
		ctx, cancel := context.WithTimeout(ctx, restartCheckTimeout)
		defer cancel()
		if err := slot.Acquire(ctx, 1); err != nil {
			return report.RestartCheck{}, err
		}
		defer slot.Release(1)
		version, err := output(ctx, program, "--version")
		build, level := parseVersion(version)
		if err == nil && level < need {
			err = fmt.Errorf("the cluster is at feature level %d, and the installed build %s supports only level %d; "+
				"install the newer release again before the node restarts", need, build, level)
		}
		if err == nil {
			_, err = output(ctx, program, slices.Concat(args, []string{"--check-host", "--set", "log_level=error"})...)
		}
		return report.RestartCheck{Build: build, Supervised: os.Getenv("NOTIFY_SOCKET") != ""}, err
	}
}

const levelLabel = " with feature level "

// formatVersion returns the output of --version. Other releases parse it, and expect the build at the end.
func formatVersion(build string) string {
	return fmt.Sprintf("helenus-agent %s%s%d (%s)\n", helenus.Version, levelLabel, meta.CurrentLevel, build)
}

// parseVersion parses the output of any release's --version.
func parseVersion(text string) (build string, level meta.Level) {
	release, build, _ := strings.Cut(strings.TrimSuffix(text, ")\n"), "(")
	_, number, _ := strings.Cut(release, levelLabel)
	if _, err := fmt.Sscan(number, &level); err != nil {
		return build, 0
	}
	return build, level
}

// output runs a program and returns its standard output. If the program fails, the error has what it printed.
func output(ctx context.Context, program string, args ...string) (string, error) {
	out, err := exec.CommandContext(ctx, program, args...).Output()
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		err = fmt.Errorf("%s failed (%w): %s", program, err,
			bytes.TrimPrefix(bytes.TrimSpace(exit.Stderr), []byte("helenus-agent: ")))
	}
	return string(out), err
}
