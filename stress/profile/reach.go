package profile

import (
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/parse"
)

// Reach is the part of the ring that a query reads.
type Reach uint8

// The reaches.
const (
	OwnRanges        Reach = iota // the ranges of the partitions or tokens that it names
	RangesUntilLimit              // one range after another, until it has enough rows
	AllRanges
)

// ReachOf returns the reach of an operation, which is named as in ops(...). It is OwnRanges for anything but a SELECT
// from the profile's table.
func (p *Profile) ReachOf(operation string) Reach {
	at := p.queryIndex(operation)
	schema, _ := p.Schema() // a load reports the error
	if at < 0 || schema == nil {
		return OwnRanges
	}
	statement, _ := parse.Parse(strings.TrimRight(withoutComments(p.Queries[at].CQL), "; \n")) // likewise
	query, selects := statement.(*parse.Select)
	switch {
	case !selects || query.From.Name != schema.Table || schema.selectsPartitions(query.Where):
		return OwnRanges
	case query.Limit != nil && len(query.OrderBy) == 0: // ORDER BY ... ANN needs the best rows of all ranges
		return RangesUntilLimit
	}
	return AllRanges
}

// LevelOf returns the consistency level that the profile sets for an operation, which is named as for ReachOf, or nil.
func (p *Profile) LevelOf(operation string) *helenus.Consistency {
	if isNamed(operation, "insert") {
		return p.Insert.Level
	}
	if at := p.queryIndex(operation); at >= 0 {
		return p.Queries[at].Level
	}
	return nil
}

// queryIndex returns the position of an operation in Queries, or -1.
func (p *Profile) queryIndex(operation string) int {
	return slices.IndexFunc(p.Queries, func(q Query) bool { return isNamed(operation, q.Name) })
}

// isNamed reports whether an operation has a name, with or without a profile's name as its prefix.
func isNamed(operation, name string) bool {
	return strings.EqualFold(operation[strings.LastIndexByte(operation, '.')+1:], name)
}

// selectsPartitions reports whether a WHERE clause names partitions or a range of tokens.
func (s *Schema) selectsPartitions(where []parse.Relation) bool {
	named := map[string]bool{}
	for _, r := range where {
		if r.Kind == parse.TokenRelation {
			return true
		}
		if r.Kind == parse.ColumnRelation && (r.Op == parse.Eq || r.Op == parse.In) {
			named[r.Columns[0]] = true
		}
	}
	return !slices.ContainsFunc(s.Keys, func(c Column) bool { return !named[c.Name] })
}
