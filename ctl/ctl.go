// Package ctl assembles the command-line tool for operators. cmd/ctl calls Run.
//
// Each family of commands is a package that exports a cli.Module:
//
//   - nodetool: Cassandra's nodetool commands, and others that send one operation to a node
//   - lab: up and down, which run a cluster on this machine
//   - rolling: rolling restarts, upgrades, drains and commands, and maintenance leases
//   - top: a live view of the cluster, and its statement statistics
//   - diagnose: doctor, pprof and bundle
//   - backup: continuous backups and restores
//   - feed: changefeeds
//   - load: the bulk loader for SSTables
//   - migrate: migration from Cassandra, which builds on load
//   - offline: sstable, which inspects and repairs SSTable files
//   - cql: the CQL shell
//   - balance: token balancing
//   - stress: the load generator, and ctl size
//
// Otherwise the families do not import each other. Package cli holds what they share: global flags, ctl.yaml, output
// formats and exit codes. Commands reach a node only through internal/adminapi/operation or CQL, and never change its
// data files.
package ctl

import (
	"context"

	"github.com/spf13/cobra"

	"helenus/ctl/backup"
	"helenus/ctl/balance"
	"helenus/ctl/cli"
	"helenus/ctl/cql"
	"helenus/ctl/diagnose"
	"helenus/ctl/feed"
	"helenus/ctl/lab"
	"helenus/ctl/load"
	"helenus/ctl/migrate"
	"helenus/ctl/nodetool"
	"helenus/ctl/rolling"
	"helenus/ctl/sstabletool"
	"helenus/ctl/stress"
	"helenus/ctl/top"
)

// Env is the process environment of a command: its arguments, streams and terminal.
type Env = cli.Env

// Run executes the command line in env.Args and returns the exit code.
func Run(ctx context.Context, env Env) int {
	if cql.IsCqlsh(env.Name) {
		env.Args = cql.FromCqlsh(env.Args)
	}
	return cli.Run(ctx, env, modules()...)
}

func modules() []cli.Module {
	own := cli.Module{Commands: func(c *cli.Context) []*cobra.Command {
		return append(cli.InTopic(cli.TopicSecurity, loginCmd(c), logoutCmd(c), whoamiCmd(c)),
			cli.InTopic(cli.TopicOther, clustersCmd(c), manCmd(c))...)
	}}
	return []cli.Module{
		nodetool.Module(), lab.Module(), rolling.Module(), top.Module(), cql.Module(), balance.Module(),
		stress.Module(), diagnose.Module(), backup.Module(), feed.Module(), load.Module(), migrate.Module(),
		sstabletool.Module(), own,
	}
}
