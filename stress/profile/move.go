package profile

import (
	"fmt"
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

// MoveTo makes the profile use another keyspace, which must exist. It fails if a statement could still touch one of the
// protected keyspaces.
func (p *Profile) MoveTo(keyspace string, protected []string) error {
	if p.TableCQL.Text == "" {
		return fmt.Errorf("%s has no table_definition; ctl stress init writes one for an existing table", p.File)
	}

	statements := []*string{&p.TableCQL.Text}
	for i := range p.ExtraCQL {
		statements = append(statements, &p.ExtraCQL[i].Text)
	}
	for i := range p.Queries {
		statements = append(statements, &p.Queries[i].CQL)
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
			return fmt.Errorf("%s: %q reaches beyond the keyspace %s; remove it", p.File, *cql, p.Keyspace)
		}
		*cql = moved
	}

	p.Keyspace = keyspace
	p.KeyspaceCQL = Statement{}
	p.Replicas = 0
	return nil
}

// FlattenKeys makes the populations of the partition key's columns uniform, and returns the first that was not, or the
// zero Spec. A small sample of a skewed population has few duplicates, and so has lost the skew. The caller restores it
// by choosing among the sample's partitions with the returned distribution.
func (p *Profile) FlattenKeys() (skew gen.Spec) {
	schema, _ := p.Schema() // a load reports the error
	if schema == nil {
		return skew
	}
	for _, column := range schema.Keys {
		name := strings.ToLower(column.Name)
		shape := p.Columns[name]
		if shape.Population.IsZero() {
			continue
		}
		uniform, differs := shape.Population.Uniform()
		if differs && skew.IsZero() {
			skew = shape.Population
		}
		shape.Population = uniform
		p.Columns[name] = shape
	}
	return skew
}

func withoutComments(cql string) string {
	return lexeme.ReplaceAllStringFunc(cql, func(text string) string {
		if text[0] == '/' || text[0] == '-' {
			return " "
		}
		return text
	})
}
