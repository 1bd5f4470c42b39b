package query

import (
	"context"
	"encoding/binary"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// CheckSchema applies DDL statements in order to a private copy of s, and reports which of them fail. It does not check
// permissions or guardrails.
func (e *Engine) CheckSchema(ctx context.Context, s *meta.State, statements []string) (report.SchemaCheck, error) {
	out := report.SchemaCheck{Errors: make([]string, len(statements))}
	var ids countingGenerator
	for i := 0; i < len(statements) && ctx.Err() == nil; i++ {
		if next, err := e.tryDefinition(s, statements[i], &ids); err != nil {
			out.Errors[i] = err.Error()
		} else {
			s = next
		}
	}
	return out, ctx.Err()
}

func (e *Engine) tryDefinition(s *meta.State, text string, ids *countingGenerator) (*meta.State, error) {
	c, err := e.compileText(e.newEnv(), s, "", text)
	if err != nil {
		return nil, err
	}
	switch d := c.stmt.(type) {
	case noOperation:
		return s, nil
	case *definition:
		change := d.Change(ids)
		if err := meta.CheckProposal(s, change); err != nil {
			return nil, err
		}
		return meta.Apply(s, change)
	}
	return nil, helenus.Invalid("only DDL statements can be checked")
}

// countingGenerator is a ddlplan.Generator for changes that are never committed.
type countingGenerator struct{ count uint64 }

// NewTableID implements ddlplan.Generator.
func (g *countingGenerator) NewTableID() (id schema.TableID) {
	g.count++
	binary.BigEndian.PutUint64(id[8:], g.count)
	return id
}

// NowMicros implements ddlplan.Generator.
func (g *countingGenerator) NowMicros() int64 { return 1 }
