package ddl

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"helenus"
	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/ring"
)

// The maximum lengths of keyspace and table names. A table's directory name, which adds a dash and 32 digits, must fit
// into 255 bytes.
const (
	nameLengthMax      = 48
	tableNameLengthMax = 222
)

func config(format string, args ...any) error {
	return helenus.Errorf(helenus.CodeConfig, format, args...)
}

func syntax(format string, args ...any) error {
	return helenus.Errorf(helenus.CodeSyntax, format, args...)
}

func invalid(format string, args ...any) error { return helenus.Invalid(format, args...) }

// replicatedSystem holds the system keyspaces that are replicated across the cluster, and are therefore defined in the
// metadata log. Users may alter their replication, but not their tables.
var replicatedSystem = map[string]bool{"system_auth": true, "system_distributed": true, "system_traces": true}

// IsSystemKeyspace reports whether a keyspace belongs to the system.
func IsSystemKeyspace(name string) bool {
	switch name {
	case "system", "system_schema", "system_views", "system_virtual_schema":
		return true
	}
	return replicatedSystem[name]
}

func validName(name string) bool {
	for i := 0; i < len(name); i++ {
		c := name[i]
		if !((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_') {
			return false
		}
	}
	return name != ""
}

func (c CreateKeyspace) apply(s *Catalog) (*Catalog, error) {
	p, err := keyspaceProperties(c.Properties)
	if err != nil {
		return nil, err
	}

	switch {
	case IsSystemKeyspace(c.Name) && !replicatedSystem[c.Name]:
		return nil, invalid("System keyspace '%s' is not user-modifiable", c.Name)
	case !validName(c.Name):
		return nil,
			invalid(
				`Keyspace name must not be empty and must contain alphanumeric or underscore characters only (got "%s")`,
				c.Name,
			)
	case len(c.Name) > nameLengthMax:
		return nil, invalid(`Keyspace name must not be more than %d characters long (got %d characters for "%s")`,
			nameLengthMax, len(c.Name), c.Name)
	case p.replication == nil:
		return nil, invalid("Missing mandatory option 'replication'")
	case p.replication["class"] == ring.LocalName:
		return nil, errLocalStrategy
	case s.Schema.Keyspaces[c.Name] != nil && c.IfNotExists:
		return s, nil
	case s.Schema.Keyspaces[c.Name] != nil:
		return nil, &helenus.Error{Code: helenus.CodeAlreadyExists, Keyspace: c.Name,
			Message: fmt.Sprintf(`Cannot add existing keyspace "%s"`, c.Name)}
	}

	ks := &schema.Keyspace{
		Name:          c.Name,
		DurableWrites: true,
		Tables:        map[string]*schema.Table{},
		Types:         map[string]*types.Type{},
	}
	if p.durable != nil {
		ks.DurableWrites = *p.durable
	}
	ks.Replication, err = s.replication(c.Name, p.replication, nil, c.DefaultFactor)
	if err != nil {
		return nil, err
	}
	return s.withKeyspace(ks), nil
}

var errLocalStrategy = invalid("Unable to use given strategy class: LocalStrategy is reserved for internal use.")

func (k AlterKeyspace) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "ALTER", k.Name, ""); err != nil {
		return nil, err
	}
	p, err := keyspaceProperties(k.Properties)
	if err != nil {
		return nil, err
	}
	old := s.Schema.Keyspaces[k.Name]
	switch {
	case old == nil && k.IfExists:
		return s, nil
	case old == nil:
		return nil, noKeyspace(k.Name)
	case p.replication != nil && p.replication["class"] == ring.LocalName:
		return nil, errLocalStrategy
	}
	ks := *old
	if p.durable != nil {
		ks.DurableWrites = *p.durable
	}
	if p.replication != nil {
		ks.Replication, err = s.replication(k.Name, p.replication, old.Replication.Options, k.DefaultFactor)
		if err != nil {
			return nil, err
		}
	}
	return s.withKeyspace(&ks), nil
}

func noKeyspace(name string) error { return invalid("Keyspace '%s' doesn't exist", name) }

func (k DropKeyspace) apply(s *Catalog) (*Catalog, error) {
	if err := Guard(s.Schema, "DROP", k.Name, ""); err != nil {
		return nil, err
	}
	if s.Schema.Keyspaces[k.Name] == nil {
		if k.IfExists {
			return s, nil
		}
		return nil, noKeyspace(k.Name)
	}
	return s.with(s.Schema.Without(k.Name)), nil
}

type keyspaceOptions struct {
	replication map[string]string // nil when not given
	durable     *bool
}

func keyspaceProperties(properties []Property) (o keyspaceOptions, err error) {
	if err := noDuplicates(properties); err != nil {
		return o, err
	}
	for _, p := range properties {
		switch p.Name {
		case "replication":
			if !p.IsMap {
				return o, notAMap(p.Name)
			}
			o.replication = maps.Clone(p.Map)
			if o.replication["class"] == "" {
				return o, config("Missing replication strategy class")
			}
			o.replication["class"] = strings.TrimPrefix(o.replication["class"], locatorPackage)
		case "durable_writes":
			b, err := parseBool(p)
			if err != nil {
				return o, err
			}
			o.durable = &b
		default:
			return o, syntax("Unknown property '%s'", p.Name)
		}
	}
	return o, nil
}

const locatorPackage = "org.apache.cassandra.locator."

// replication validates the replication options of a statement and fills in defaults. For ALTER KEYSPACE, previous
// holds the old options.
func (ca *Catalog) replication(
	keyspace string,
	given, previous map[string]string,
	defaultFactor int,
) (schema.Replication, error) {
	r := schema.Replication{Class: given["class"], Options: maps.Clone(given)}
	delete(r.Options, "class")
	impliedFactor := cmp.Or(previous[ring.FactorOption], strconv.Itoa(cmp.Or(defaultFactor, 1)))

	switch r.Class {
	case ring.SimpleName:
		if r.Options[ring.FactorOption] == "" {
			r.Options[ring.FactorOption] = impliedFactor
		}
		if err := checkFactor(r.Options[ring.FactorOption]); err != nil {
			return r, err
		}
		for _, o := range slices.Sorted(maps.Keys(r.Options)) {
			if o != ring.FactorOption {
				return r, unknownOption(o, r.Class, keyspace)
			}
		}
	case ring.NetworkName:
		if len(r.Options) == 0 {
			r.Options[ring.FactorOption] = impliedFactor
		}
		ca.expand(r.Options, previous)

		for _, dc := range slices.Sorted(maps.Keys(r.Options)) {
			if err := checkFactor(r.Options[dc]); err != nil {
				return r, err
			}
		}

		maps.DeleteFunc(r.Options, func(_, rf string) bool { n, _ := strconv.Atoi(rf); return n == 0 })
		if len(r.Options) == 0 {
			return r, config("Configuration for at least one datacenter must be present")
		}

		known := ca.Datacenters
		for _, dc := range slices.Sorted(maps.Keys(r.Options)) {
			if known[dc] == 0 {
				return r, unknownOption(dc, r.Class, keyspace)
			}
		}
	case ring.EverywhereName:
		for o := range r.Options {
			return r, unknownOption(o, r.Class, keyspace)
		}
	default:
		return r, noStrategy(r.Class)
	}
	return r, nil
}

func noStrategy(class string) error {
	return config("Unable to find replication strategy class '%s%s'", locatorPackage, class)
}

// expand replaces the NetworkTopologyStrategy shorthand replication_factor with one option per datacenter. previous
// holds the options from before an ALTER KEYSPACE.
//
// The shorthand applies only to datacenters that have no factor yet, either in this statement or in previous. As in
// Cassandra, it never changes the factor of an existing datacenter by accident.
func (ca *Catalog) expand(options, previous map[string]string) {
	rf, said := options[ring.FactorOption]
	if !said {
		return
	}
	delete(options, ring.FactorOption)
	for dc, n := range previous {
		if _, there := options[dc]; !there && dc != ring.FactorOption {
			options[dc] = n
		}
	}
	if checkFactor(rf) != nil {
		return
	}
	for dc := range ca.Datacenters {
		if _, there := options[dc]; !there {
			options[dc] = rf
		}
	}
}

func unknownOption(option, class, keyspace string) error {
	return config("Unrecognized strategy option {%s} passed to %s for keyspace %s", option, class, keyspace)
}

func checkFactor(rf string) error {
	if strings.Contains(rf, "/") {
		return config("Transient replication is not supported, whatever transient_replication_enabled says; use a " +
			"whole number as the replication factor")
	}
	n, err := strconv.ParseInt(rf, 10, 32)
	if err != nil {
		return config(`For input string: "%s"`, rf)
	}
	if n < 0 {
		return config("Replication factor must be non-negative, found %d", n)
	}
	return nil
}

func (ca *Catalog) replicationWarnings(name string) []string {
	ks := ca.Schema.Keyspaces[name]
	if ks == nil {
		return nil
	}
	var warnings []string
	const text = "Your replication factor %s for keyspace %s is higher than the number of nodes %d"
	for _, o := range slices.Sorted(maps.Keys(ks.Replication.Options)) {
		rf := ks.Replication.Options[o]
		n, _ := strconv.Atoi(rf)
		switch {
		case ks.Replication.Class == ring.SimpleName && n > ca.Nodes:
			warnings = append(warnings, fmt.Sprintf(text, rf, name, ca.Nodes))
		case ks.Replication.Class == ring.NetworkName && n > ca.Datacenters[o]:
			warnings = append(warnings, fmt.Sprintf(text+" for datacenter %s", rf, name, ca.Datacenters[o], o))
		}
	}
	return warnings
}
