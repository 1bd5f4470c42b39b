package lab

import (
	"fmt"
	"io"
	"strconv"

	"helenus/ctl/cli"
)

// labReport is the JSON and YAML output of up and down.
type labReport struct {
	State   string          `json:"state"`   // up, down, planned
	Already bool            `json:"already"` // nothing had to be done
	Dir     string          `json:"dir"`
	Nodes   []labNodeReport `json:"nodes"`
}

// labNodeReport describes one node in a labReport.
type labNodeReport struct {
	Node           int    `json:"node"`
	State          string `json:"state"`   // up, down, planned, left (the cluster)
	Already        bool   `json:"already"` // nothing had to be done
	PID            int    `json:"pid,omitempty"`
	HostID         string `json:"host_id,omitempty"`
	Datacenter     string `json:"datacenter"`
	Rack           string `json:"rack"`
	CQLAddress     string `json:"cql_address"`
	StorageAddress string `json:"storage_address"`
	AdminAddress   string `json:"admin_address"`
	Dir            string `json:"dir"`
	Log            string `json:"log"`
}

func (n *upNode) report(state string) labNodeReport {
	return labNodeReport{
		Node:           n.number,
		State:          state,
		PID:            n.process.PID,
		HostID:         n.hostID,
		Datacenter:     n.place.datacenter,
		Rack:           n.place.rack,
		CQLAddress:     n.at.cql(),
		StorageAddress: n.at.storage(),
		AdminAddress:   n.at.admin(),
		Dir:            n.dir,
		Log:            n.logFile(),
	}
}

// showUp prints the state of the lab, or with dry set, the state that it would reach.
func showUp(c *cli.Context, l lab, nodes []*upNode, dry bool, r registration) error {
	out := labReport{State: "up", Already: true, Dir: l.dir}
	if dry {
		out.State = "planned"
	}
	for _, n := range nodes {
		one := n.report("up")
		switch {
		case n.wasRunning:
			one.Already = true
		case n.wanted && dry:
			one.State, one.PID = "planned", 0
		case n.left && !n.wanted:
			one.State = "left"
			one.PID = 0
			one.Already = true
		case !n.wanted:
			one.State = "down"
			one.PID = 0
			one.Already = true
		}
		out.Already = out.Already && one.Already
		out.Nodes = append(out.Nodes, one)
	}
	return c.Print(out, func(w io.Writer) { printUp(c, w, l, out, nodes[0].at, r) })
}

func printUp(c *cli.Context, w io.Writer, l lab, out labReport, first addresses, r registration) {
	word := "is up"
	switch {
	case out.State == "planned":
		word = "would be up"
	case out.Already:
		word = "is already up"
	}

	s, members := "s", 0
	for _, n := range out.Nodes {
		if n.State != "left" {
			members++
		}
	}
	if members == 1 {
		s = ""
	}
	fmt.Fprintf(w, "Helenus %s: %d node%s in %s\n\n", word, members, s, l.dir)

	rows := [][]string{}
	for _, n := range out.Nodes {
		pid := ""
		if n.PID != 0 {
			pid = strconv.Itoa(n.PID)
		}
		rows = append(rows, []string{strconv.Itoa(n.Node), n.State, n.CQLAddress, n.AdminAddress, n.Datacenter, n.Rack,
			pid, n.Log})
	}
	cli.WriteTable(w, []string{"node", "state", "cql", "admin", "datacenter", "rack", "pid", "log"}, rows)
	if out.State == "planned" {
		return
	}

	pointer := r.flags(first)
	r.warn(c, w, pointer)
	fmt.Fprintf(w, "\nTry:\n  cqlsh %s %d\n  %[3]s%[4]s status\n  %[3]s%[4]s info\n  http://%[5]s in a browser\n",
		first.CQLHost, first.CQLPort, c.Name, pointer, first.admin())

	last := 0 // the highest-numbered running node
	for _, n := range out.Nodes {
		if n.State == "up" {
			last = n.Node
		}
	}
	if last > 1 {
		fmt.Fprintf(w, "  %[1]s down --node %[2]d%[3]s    # kill a node; restart it with %[1]s up --node %[2]d%[3]s\n",
			c.Name, last, l.flag())
	}
	fmt.Fprintf(w, "Stop it with %s down%s; its data remains in %s.\n", c.Name, l.flag(), l.dir)
}
