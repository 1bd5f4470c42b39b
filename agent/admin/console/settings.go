package console

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"

	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
	"helenus/internal/doctor"
)

// settingsEvery is the refresh interval in seconds. Each node sends hundreds of settings, and they rarely change.
const settingsEvery = 30

type settingsPage struct {
	*overview.Cluster
	Node                *overview.Node
	Configured, Default []report.Setting
	// Differences has the values of each setting on which the nodes disagree, the most common value first.
	Differences map[string][]settingValue
}

// settingValue is a value of a setting, and the nodes that have it.
type settingValue struct {
	Value string
	Nodes []string
}

func (c *Console) settings(ctx context.Context, r *http.Request, out *content) error {
	cluster, err := c.look(ctx, overview.Request{Settings: true})
	if err != nil {
		return err
	}

	name := cmp.Or(r.URL.Query().Get("node"), c.opt.HostID)
	i := slices.IndexFunc(cluster.Nodes, func(n overview.Node) bool { return overview.IsNamed(&n.Member, name) })
	if i < 0 {
		return report.Errorf(report.NotFound, "No node has the address or host ID %s.", name)
	}

	p := &settingsPage{Cluster: cluster, Node: &cluster.Nodes[i], Differences: differences(cluster.Nodes)}
	for _, s := range p.Node.Settings {
		if s.From == "default" {
			p.Default = append(p.Default, s)
		} else {
			p.Configured = append(p.Configured, s)
		}
	}
	c.show(out, "Settings", cluster, p)
	out.Every = settingsEvery
	return nil
}

// differences compares the settings as the doctor does.
func differences(nodes []overview.Node) map[string][]settingValue {
	all := map[string]map[string]settingValue{} // by name and comparable value
	for i := range nodes {
		for _, s := range nodes[i].Settings {
			if all[s.Name] == nil {
				all[s.Name] = map[string]settingValue{}
			}
			key := doctor.ComparableValue(s)
			all[s.Name][key] = settingValue{s.Value, append(all[s.Name][key].Nodes, nodes[i].Name())}
		}
	}

	out := map[string][]settingValue{}
	for name, values := range all {
		if len(values) > 1 {
			out[name] = slices.SortedFunc(maps.Values(values), func(a, b settingValue) int {
				return cmp.Or(cmp.Compare(len(b.Nodes), len(a.Nodes)), cmp.Compare(a.Value, b.Value))
			})
		}
	}
	return out
}
