package ctl

import (
	"github.com/spf13/cobra"

	"helenus"
	"helenus/ctl/cli"
	"helenus/internal/manual"
)

func manCmd(c *cli.Context) *cobra.Command {
	return cli.Define("man <directory>", "Write man pages for all commands to a directory", "ctl man ./man",
		&cobra.Command{
			RunE: func(cmd *cobra.Command, args []string) error {
				if len(args) != 1 {
					return cli.Usagef("man requires a directory")
				}
				if err := manual.Write(cmd.Root(), args[0], helenus.Version); err != nil {
					return cli.Errorf("%v", err)
				}
				return nil
			},
		})
}
