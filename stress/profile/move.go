package profile

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"helenus/stress/gen"
)

var (
	// lexeme matches a string, a comment or a name, so that one is never mistaken for a part of another.
	lexeme = regexp.MustCompile(`(?s)'[^']*'|\$\$.*?\$\$|/\*.*?\*/|(?:--|//)[^\n]*|("(?:[^"]|"")*"|\w+)(\s*\.)?`)
	// withinKeyspace matches the statements that affect only tables which they name.
	withinKeyspace = regexp.MustCompile(`(?i)^\s*((SELECT|INSERT|UPDATE|DELETE|BEGIN|ALTER\s+TABLE)\s|` +
		`CREATE\s+(TABLE|COLUMNFAMILY|TYPE|INDEX|CUSTOM|MATERIALIZED|FUNCTION|AGGREGATE|OR)\s)`)
)

// MovedTo returns a copy of the profile that uses another keyspace, which must exist. It fails if a statement could
// still touch one of the protected keyspaces.
func (p *Profile) MovedTo(keyspace string, protected []string) (*Profile, error) {
	if p.TableCQL.Text == "" {
		return nil, fmt.Errorf("%s has no table_definition; ctl stress init writes one for an existing table", p.File)
	}

	out := p.clone()
	statements := []*string{&out.TableCQL.Text}
	for i := range out.ExtraCQL {
		statements = append(statements, &out.ExtraCQL[i].Text)
	}
	for i := range out.Queries {
		statements = append(statements, &out.Queries[i].CQL)
	}

	for _, cql := range statements {
		escapes := false
		moved := lexeme.ReplaceAllStringFunc(withoutComments(*cql), func(text string) string {
			name, qualifies := strings.CutSuffix(text, ".")
			if name = unquoted(strings.TrimSpace(name)); qualifies && name == p.KeyspaceName() {
				return keyspace + "."
			}
			escapes = escapes || (qualifies && slices.Contains(protected, name))
			return text
		})
		if escapes || !withinKeyspace.MatchString(moved) {
			return nil, fmt.Errorf("%s: %q reaches beyond the keyspace %s; remove it", p.File, *cql, p.Keyspace)
		}
		*cql = moved
	}

	out.Keyspace = keyspace
	out.KeyspaceCQL = Statement{}
	out.Replicas = 0
	return out, nil
}

// AsSample returns a copy of the profile for a scale model of its table. Its rows are Varied, because their size must be
// realistic and no other tool reads them. The populations of its partition key's columns are uniform: a small sample of a
// skewed population has few duplicates, and so has lost the skew. The caller restores it by choosing among the sample's
// partitions with KeySkew.
func (p *Profile) AsSample() *Profile {
	out := p.clone()
	out.Varied = true
	for _, name := range p.skewedKeys() {
		shape := p.Columns[name]
		shape.Population, _ = shape.Population.Uniform()
		out.Columns[name] = shape
	}
	return out
}

// KeySkew returns the first population of a partition key column that is not uniform, or the zero Spec.
func (p *Profile) KeySkew() gen.Spec {
	names := p.skewedKeys()
	if len(names) == 0 {
		return gen.Spec{}
	}
	return p.Columns[names[0]].Population
}

// skewedKeys returns the names in Columns of the partition key columns whose populations are not uniform.
func (p *Profile) skewedKeys() (names []string) {
	schema, _ := p.Schema() // a load reports the error
	if schema == nil {
		return nil
	}
	for _, column := range schema.Keys {
		name := strings.ToLower(column.Name)
		population := p.Columns[name].Population
		if population.IsZero() {
			continue
		}
		if _, differs := population.Uniform(); differs {
			names = append(names, name)
		}
	}
	return names
}

// clone returns a copy whose statements and columns can be replaced.
func (p *Profile) clone() *Profile {
	out := *p
	out.ExtraCQL = slices.Clone(p.ExtraCQL)
	out.Queries = slices.Clone(p.Queries)
	out.Columns = maps.Clone(p.Columns)
	return &out
}

func withoutComments(cql string) string {
	return lexeme.ReplaceAllStringFunc(cql, func(text string) string {
		if text[0] == '/' || text[0] == '-' {
			return " "
		}
		return text
	})
}
