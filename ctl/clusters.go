package ctl

import (
	"context"
	"io"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/ctl/cli/ctlconfig"
)

func clustersCmd(c *cli.Context) *cobra.Command {
	cmd := cli.Query(c, func(context.Context) ([]ctlconfig.Cluster, error) {
		f, err := c.ConfigFile()
		if err != nil {
			return nil, err
		}
		if f.Path == "" {
			return nil, cli.Errorf("~/.config/helenus/ctl.yaml does not exist; create it with ctl login, " +
				"or see docs/operations/ctl.md")
		}
		return f.Clusters(), nil
	}, func(w io.Writer, all []ctlconfig.Cluster) {
		var rows [][]string
		for _, one := range all {
			isDefault := ""
			if one.Default {
				isDefault = "yes"
			}
			rows = append(rows, []string{one.Name, one.Address, one.SSH, isDefault})
		}
		cli.WriteTable(w, []string{"cluster", "address", "ssh", "default"}, rows)
	})
	return cli.Define("clusters", "List the clusters defined in ctl.yaml", "ctl clusters", cmd)
}
