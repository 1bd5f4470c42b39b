package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"helenus/ctl/cli"
	"helenus/ctl/cli/ctlconfig"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
)

// clusterName is the name of the most recently started lab in ctl.yaml.
const clusterName = "lab"

// registration says how other commands can select a lab.
type registration struct {
	isRegistered bool
	other        string // the cluster that a command without flags goes to, unless that is the lab or none
	err          error  // why the lab is not registered
}

// register adds a running lab to ctl.yaml. The lab works without that, so a failure is only reported.
func register(ctx context.Context, c *cli.Context, nodes []*upNode) registration {
	var r registration
	f, err := c.ConfigFile()
	if err != nil {
		return registration{err: err}
	}
	selected := c.Getenv("CTL_CLUSTER")
	if usual, _ := f.Cluster(""); usual != nil {
		selected = cmp.Or(selected, usual.Name)
	}

	r.err = store(ctx, c, f, nodes)
	r.isRegistered = r.err == nil
	if selected != clusterName || !r.isRegistered {
		r.other = selected
	}
	return r
}

func store(ctx context.Context, c *cli.Context, f *ctlconfig.File, nodes []*upNode) error {
	path, err := ownFile(c, f)
	if err != nil {
		return err
	}
	if existing, _ := f.Cluster(clusterName); existing != nil && !isLab(f, existing) {
		return fmt.Errorf("%s has another cluster with that name", f.Path)
	}

	roster, err := rosterOf(ctx, c, nodes)
	if err != nil {
		return err
	}
	_, err = ctlconfig.Save(path, clusterName, ctlconfig.Login{Address: nodes[0].at.admin(), Roster: roster})
	return err
}

// ownFile returns the path of the user's ctl.yaml, unless creating it would hide the file that is in use.
func ownFile(c *cli.Context, f *ctlconfig.File) (string, error) {
	path, err := ctlconfig.Own(c.Getenv)
	if err != nil || f.Path == "" {
		return path, err
	}
	if inUse, _ := filepath.Abs(f.Path); inUse != path {
		return "", fmt.Errorf("%s would hide %s", path, f.Path)
	}
	return path, nil
}

// isLab reports whether ctl up has written the entry of a cluster.
func isLab(f *ctlconfig.File, cluster *ctlconfig.Cluster) bool {
	stored, _ := f.Login(cluster)
	return stored != nil && !stored.HasCredentials()
}

// rosterOf returns the lab's members. Each is named like its directory, because its address differs between machines.
func rosterOf(ctx context.Context, c *cli.Context, nodes []*upNode) (ctlconfig.Roster, error) {
	for _, n := range nodes {
		id, err := operation.Identity.Ask(ctx, c.NodeAt(n.at.admin()), report.Empty{})
		if err != nil || len(id.Members) == 0 {
			continue
		}

		roster := cli.RosterOf(id, n.at.admin(), ctlconfig.Roster{})
		for i, m := range roster.Members {
			for _, member := range nodes {
				if member.at.cql() == m.CQL {
					roster.Members[i].Admin = member.at.admin()
					roster.Members[i].Name = filepath.Base(member.dir)
				}
			}
		}
		return roster, nil
	}
	return ctlconfig.Roster{}, errors.New("no node has reported the members")
}

// retire keeps a stopped lab from being the default cluster. first has the addresses of its node 1.
func retire(c *cli.Context, first addresses) {
	f, err := c.ConfigFile()
	if err != nil {
		return
	}
	entry, _ := f.Cluster(clusterName)
	if entry == nil || !isLab(f, entry) || entry.Address != first.admin() {
		return
	}
	if err := ctlconfig.ClearDefault(f.Path, clusterName); err != nil {
		fmt.Fprintf(c.Err, "ctl: the lab remains the default cluster: %v\n", err)
	}
}

// flags returns the flags that select the lab, with a space before each. first has the addresses of its node 1.
func (r registration) flags(first addresses) string {
	if r.isRegistered && r.other == "" {
		return ""
	}
	if r.isRegistered {
		return " --cluster " + clusterName
	}

	flags := ""
	if first.AdminHost != "127.0.0.1" || r.other != "" {
		flags += " -h " + first.AdminHost
	}
	if first.AdminPort != 7199 {
		flags += fmt.Sprintf(" -p %d", first.AdminPort)
	}
	return flags
}

// warn tells the user if commands without flags do not go to the lab.
func (r registration) warn(c *cli.Context, w io.Writer, flags string) {
	hasNoFile := c.Getenv("CTL_CONFIG") == os.DevNull || c.Getenv("CTL_CONFIG")+c.Getenv("HOME") == ""
	if r.err != nil && !hasNoFile {
		fmt.Fprintf(w, "\nThe lab is not registered as the cluster %s: %v\n", clusterName, r.err)
	}
	if r.other == "" {
		return
	}

	fmt.Fprintf(w, "\nWARNING: the default cluster is %s, NOT this lab. Commands go there unless you add%s", r.other,
		flags)
	if r.isRegistered {
		fmt.Fprintf(w, ", or run:\n  export CTL_CLUSTER=%s", clusterName)
	}
	fmt.Fprintln(w)
}
