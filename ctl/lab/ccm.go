package lab

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/escape"
)

// This file writes what ccm, the Cassandra Cluster Manager, takes for an installation of Cassandra.

// ccmMarker names the file that tells a directory of ccm-dir from a real installation.
const ccmMarker = "HELENUS.txt"

// ccmConfig is what ccm edits for each node. It sets hints_directory only if the text mentions it.
const ccmConfig = `num_tokens: 16
endpoint_snitch: SimpleSnitch
hints_directory: hints
memory_limit: 512MiB
seed_provider:
  - class_name: SimpleSeedProvider
    parameters:
      - seeds: 127.0.0.1
`

func ccmDirCmd(c *cli.Context) *cobra.Command {
	var agent string
	cmd := &cobra.Command{
		Long: `Afterwards, "ccm create NAME -n 3 --install-dir DIR" creates a Helenus cluster. The scripts in DIR
run this ctl and its helenus-agent, so run the command again if you move those.`,
		Args: cli.MaxArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 {
				return cli.Usagef("ccm-dir requires the directory to write")
			}
			agent, err := findAgent(c, agent)
			if err != nil {
				return err
			}
			dir, err := writeCCMDir(args[0], c.Exe, agent)
			if err != nil {
				return cli.Errorf("cannot write %s: %w", args[0], err)
			}
			return c.Print(map[string]string{"install_dir": dir}, func(w io.Writer) {
				fmt.Fprintf(w, "Start a cluster with: ccm create test -n 3 --install-dir %s --start\n", dir)
			})
		},
	}
	cmd.Flags().StringVar(&agent, "agent", "", "Path of helenus-agent (default: next to ctl, or in PATH)")
	cmd.AddCommand(&cobra.Command{Use: "launch-node", Hidden: true, DisableFlagParsing: true,
		RunE: func(_ *cobra.Command, args []string) error { return launchForCCM(c, args) }})
	return cmd
}

// writeCCMDir writes an installation for two programs, and returns its absolute path.
func writeCCMDir(dir, ctl, agent string) (_ string, err error) {
	for _, path := range []*string{&dir, &ctl, &agent} {
		*path, err = filepath.Abs(*path)
		if err != nil {
			return "", err
		}
	}
	if entries, _ := os.ReadDir(dir); len(entries) > 0 && !exists(filepath.Join(dir, ccmMarker)) {
		return "", errors.New("it has other files; name a new or empty directory")
	}

	// ccm copies all of bin to each node, so the links that make ctl act as Cassandra's tools are kept in libexec.
	nodetool, cqlsh := filepath.Join(dir, "libexec", "nodetool"), filepath.Join(dir, "libexec", "cqlsh")
	for _, file := range [][2]string{
		{ccmMarker, "This directory was written by ctl ccm-dir.\n"},
		{"0.version.txt", helenus.ReleaseVersion + "\n"},
		{"bin/cassandra", script(ctl, "ccm-dir", "launch-node", agent)},
		{"bin/cassandra.in.sh", ""},
		{"bin/nodetool", script(nodetool)},
		{"bin/cqlsh", script(cqlsh)},
		{"tools/bin/cassandra-stress", script(ctl, "stress")},
		{"tools/bin/generatetokens", script("true")}, // without tokens, each node chooses its own
		{"conf/cassandra.yaml", ccmConfig},
		{"conf/cassandra-env.sh", "JMX_PORT=\"7199\"\n"},
		{"conf/cassandra-rackdc.properties", "dc=dc1\nrack=rack1\n"},
		{"conf/logback.xml", "<configuration>\n</configuration>\n"},
		{"conf/logback-tools.xml", "<configuration>\n</configuration>\n"},
		{"libexec/nodetool", ""},
		{"libexec/cqlsh", ""},
	} {
		if err := replaceFile(filepath.Join(dir, file[0]), file[1]); err != nil {
			return "", err
		}
	}

	return dir, errors.Join(os.Remove(nodetool), os.Symlink(ctl, nodetool), os.Remove(cqlsh), os.Symlink(ctl, cqlsh))
}

// scriptHeader hides the user's ctl.yaml, whose default cluster may be a real one.
const scriptHeader = "#!/bin/sh\nunset CTL_CLUSTER\nexport CTL_CONFIG=/dev/null\n"

// script returns a script that runs a command with the script's own arguments appended.
func script(words ...string) string {
	text := scriptHeader + "exec"
	for _, word := range words {
		text += " " + escape.Shell(word)
	}
	return text + " \"$@\"\n"
}

// replaceFile writes a file without following a link that is in its place. A script becomes executable.
func replaceFile(path, text string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	mode := fs.FileMode(0o644)
	if strings.HasPrefix(text, "#!") {
		mode = 0o755
	}
	return os.WriteFile(path, []byte(text), mode)
}
