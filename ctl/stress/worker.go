package stress

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/escape"
	"helenus/internal/textfile"
	"helenus/stress/campaign"
	"helenus/stress/gocql"
)

// greeting is the first output of a worker. The coordinator responds with one line of TLS options, and the rest is the
// protocol of stress/campaign. Keys and passwords thus appear in no command line and no file.
func greeting(c *cli.Context) string { return "ctl stress worker " + c.Version + "\n" }

// workerCmd is the hidden command that --clients runs on each host.
func workerCmd(c *cli.Context) *cobra.Command {
	return &cobra.Command{Use: "worker", Hidden: true, Args: cli.MaxArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			in := bufio.NewReader(c.In)
			out := escape.Raw(c.Out)
			fmt.Fprint(out, greeting(c))
			var access cli.Credentials
			line, _ := in.ReadBytes('\n') // an incomplete line is not valid JSON
			if err := json.Unmarshal(line, &access); err != nil {
				return cli.Errorf("read the coordinator's TLS options: %v", err)
			}
			dial, err := c.CQLDialer(access)
			if err != nil {
				return err
			}
			env := campaign.Env{Now: time.Now, Read: textfile.Read, Dial: dial, Driver: gocql.Open}
			return withExitCode(campaign.Work(cmd.Context(), env, in, out))
		}}
}

// startWorker runs workerCmd on [USER@]HOST.
func startWorker(ctx context.Context, c *cli.Context, host string, access cli.Credentials) (io.ReadWriteCloser, error) {
	if access.TLS.OnlyTo != "" {
		return nil, errors.New("the stored login has no TLS, so it works only on this machine; pass --username and " +
			"--password-file")
	}
	if err := access.TLS.Embed(c.Getenv); err != nil {
		return nil, err
	}
	conn, err := cli.SSHSession(ctx, host, "ctl stress worker")
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	line, err := bufio.NewReader(conn).ReadSlice('\n') // the worker sends nothing more until it has a response
	if err == nil && string(line) != greeting(c) {
		err = fmt.Errorf("it printed %q", line)
	}
	if err == nil {
		err = json.NewEncoder(conn).Encode(access)
	}
	if err != nil {
		_ = conn.Close() // never fails
		return nil, fmt.Errorf("%w; ssh must log in without a prompt, and find ctl %s in the PATH", err, c.Version)
	}
	return conn, nil
}
