package sizing

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus/internal/yaml"
)

// BuiltInMachines is the machines file for EC2. Its comments describe the format.
//
//go:embed machines.yaml
var BuiltInMachines string

// Catalog is a machines file. A price of 0 is unknown.
type Catalog struct {
	Source, Currency string
	Machines         []Machine
	Volume           Volume
	CrossZonePrice   float64 // per GiB, for both ends together
	CrossRegionPrice float64 // per GiB between datacenters
	BackupPrice      float64 // per GiB and month
	Overhead         Overhead
}

// Overhead is what each node takes besides the database: its operating system and agents, and the cost of its root
// volume and of monitoring and maintaining it.
type Overhead struct{ VCPUs, MemoryGiB, MonthlyPrice float64 }

// Machine is an instance type or a server.
type Machine struct {
	Name, Arch                           string
	VCPUs, Speed, MemoryGiB, NetworkGbps float64
	// Disk is the local disk. If it has no size, the machine uses a Volume, and Disk limits the traffic to that.
	Disk        Disk
	HourlyPrice float64
}

// Disk is the size and speed of a disk.
type Disk struct {
	GiB   float64 `json:"size_gib"`
	IOPS  float64 `json:"iops"`
	MiBps float64 `json:"throughput_mib"`
}

// Volume is a type of network disk whose size and speed are bought separately.
type Volume struct {
	Name                     string
	Included, Max            Disk
	Price                    Disk // per month and unit above Included
	IOPSPerGiB, MiBpsPerIOPS float64
}

func (m *Machine) hasLocalDisk() bool { return m.Disk.GiB > 0 }

// priced reports whether every machine and its disk have a price, so that costs can be compared.
func (c *Catalog) priced() bool {
	return !slices.ContainsFunc(c.Machines, func(m Machine) bool {
		return m.HourlyPrice == 0 || (!m.hasLocalDisk() && c.Volume.Price.GiB == 0)
	})
}

// ParseCatalog parses a machines file. Errors have the line number.
func ParseCatalog(data []byte) (*Catalog, error) {
	root, err := yaml.Parse(data)
	if err != nil {
		return nil, err
	}

	c := &Catalog{Currency: "USD"}
	var machines, volume, overhead yaml.Node
	err = decode(root, "source machines", fields{"source": &c.Source, "currency": &c.Currency, "machines": &machines,
		"volume": &volume, "cross_zone_per_gib": &c.CrossZonePrice, "backup_per_gib_month": &c.BackupPrice,
		"cross_region_per_gib": &c.CrossRegionPrice, "node_overhead": &overhead})
	if err == nil && !overhead.IsNull() {
		err = decode(overhead, "", fields{"vcpus": &c.Overhead.VCPUs, "memory_gib": &c.Overhead.MemoryGiB,
			"per_month": &c.Overhead.MonthlyPrice})
	}

	v := &c.Volume
	if err == nil && !volume.IsNull() {
		err = decode(volume, "name max_gib max_iops max_mibps", fields{"name": &v.Name,
			"max_gib": &v.Max.GiB, "max_iops": &v.Max.IOPS, "max_mibps": &v.Max.MiBps,
			"included_iops": &v.Included.IOPS, "included_mibps": &v.Included.MiBps,
			"max_iops_per_gib": &v.IOPSPerGiB, "max_mibps_per_iops": &v.MiBpsPerIOPS,
			"per_gib_month": &v.Price.GiB, "per_iops_month": &v.Price.IOPS, "per_mibps_month": &v.Price.MiBps})
	}

	for _, n := range machines.Items() {
		err = cmp.Or(err, c.addMachine(n))
	}
	if err == nil && len(c.Machines) == 0 {
		err = fmt.Errorf("line %d: machines must be a list of at least one machine", machines.Line())
	}
	return c, err
}

func (c *Catalog) addMachine(n yaml.Node) error {
	m := Machine{Speed: 1}
	err := decode(n, "name vcpus memory_gib network_gbps iops mibps", fields{"name": &m.Name, "arch": &m.Arch,
		"vcpus": &m.VCPUs, "speed": &m.Speed, "memory_gib": &m.MemoryGiB, "network_gbps": &m.NetworkGbps,
		"disk_gib": &m.Disk.GiB, "iops": &m.Disk.IOPS, "mibps": &m.Disk.MiBps, "per_hour": &m.HourlyPrice})
	switch {
	case err != nil:
		return err
	case strings.ContainsAny(m.Name, "{\r\n"): // it would start a template in tfvars, or a line in a report
		return fmt.Errorf("line %d: the name %q has a brace or a line break", n.Line(), m.Name)
	case m.VCPUs <= c.Overhead.VCPUs || m.MemoryGiB <= c.Overhead.MemoryGiB:
		return fmt.Errorf("line %d: node_overhead leaves nothing of %s", n.Line(), m.Name)
	case !m.hasLocalDisk() && c.Volume.Name == "":
		return fmt.Errorf("line %d: %s has no disk_gib, and the file has no volume", n.Line(), m.Name)
	case slices.ContainsFunc(c.Machines, func(other Machine) bool { return other.Name == m.Name }):
		return fmt.Errorf("line %d: %s is listed twice", n.Line(), m.Name)
	}
	c.Machines = append(c.Machines, m)
	return nil
}

// fields maps the keys of a mapping to a *string, a *float64 or a *yaml.Node.
type fields map[string]any

// decode stores the values of a mapping in the given fields. required lists the keys that must be present, separated by
// spaces.
func decode(n yaml.Node, required string, into fields) error {
	entries, err := n.Entries()
	if err != nil {
		return err
	}

	for _, e := range entries {
		text, _ := e.Value.Scalar()
		switch field := into[e.Key].(type) {
		case *yaml.Node:
			*field = e.Value
		case *string:
			*field = strings.Join(strings.Fields(text), " ")
			if *field == "" {
				return fmt.Errorf("line %d: %s must be a text", e.Line, e.Key)
			}
		case *float64:
			*field, err = strconv.ParseFloat(text, 64)
			if valid := err == nil && *field > 1e-9 && *field < 1e12; !valid {
				return fmt.Errorf("line %d: %s must be a positive number, not %q", e.Line, e.Key, text)
			}
		default:
			return fmt.Errorf("line %d: unknown key %q; use %s", e.Line, e.Key,
				strings.Join(slices.Sorted(maps.Keys(into)), ", "))
		}
	}

	for key := range strings.FieldsSeq(required) {
		if !slices.ContainsFunc(entries, func(e yaml.Entry) bool { return e.Key == key }) {
			return fmt.Errorf("line %d: %s is missing", max(n.Line(), 1), key)
		}
	}
	return nil
}
