package nodetool

import (
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// These commands manage the CIDR groups that roles refer to with ACCESS FROM CIDRS.

func printCIDRGroups(w io.Writer, all report.CIDRGroups) {
	if len(all.Groups) > 0 {
		fmt.Fprintln(w, "CIDR Groups: ")
	}
	for _, g := range all.Groups {
		fmt.Fprintln(w, g.Name)
	}
}

func listCIDRGroupsCmd(c *cli.Context) *cobra.Command {
	var name string
	return call(c, operation.CIDRGroups, func(args []string) (report.CIDRRequest, error) {
		name = first(args)
		return report.CIDRRequest{}, cli.CheckMaxArgs(args, 1)
	}, func(w io.Writer, all report.CIDRGroups) {
		i := slices.IndexFunc(all.Groups, func(g report.CIDRGroup) bool { return g.Name == name })
		if name == "" || i < 0 {
			printCIDRGroups(w, all)
			return
		}
		fmt.Fprintln(w, "CIDRs: ")
		for _, cidr := range all.Groups[i].CIDRs {
			fmt.Fprintln(w, cidr)
		}
	})
}

func cidrGroupsOfIPCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.CIDRGroups, func(args []string) (report.CIDRRequest, error) {
		if len(args) != 1 {
			return report.CIDRRequest{}, cli.Usagef("Requires IP address as input")
		}
		return report.CIDRRequest{Address: args[0]}, nil
	}, printCIDRGroups)
}

func updateCIDRGroupCmd(c *cli.Context) *cobra.Command {
	return call(c, operation.SetCIDRGroup, func(args []string) (report.CIDRGroup, error) {
		if len(args) < 2 {
			return report.CIDRGroup{},
				cli.Usagef("updatecidrgroup command requires a cidr group name and atleast one CIDR")
		}
		return report.CIDRGroup{Name: args[0], CIDRs: args[1:]}, nil
	}, printNothing)
}

func dropCIDRGroupCmd(c *cli.Context) *cobra.Command {
	var name string
	return call(c, operation.SetCIDRGroup, func(args []string) (report.CIDRGroup, error) {
		if len(args) != 1 {
			return report.CIDRGroup{}, cli.Usagef("dropcidrgroup command requires a cidr group name")
		}
		name = args[0]
		return report.CIDRGroup{Name: name}, nil // a group without CIDRs is deleted
	}, func(w io.Writer, _ report.Empty) { fmt.Fprintln(w, "Deleted CIDR group "+name) })
}
