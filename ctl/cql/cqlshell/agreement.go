package cqlshell

import (
	"context"
	"errors"
	"slices"
	"time"

	"helenus/internal/cql/client"
	"helenus/internal/pause"
)

const (
	// agreementMax is how long a schema change waits for the other nodes. It matches the default of cqlsh.
	agreementMax  = 10 * time.Second
	agreementPoll = 50 * time.Millisecond
)

var errSchemaMismatch = errors.New("some nodes have another schema version; see ctl describecluster")

// awaitSchemaAgreement waits until the peers of a node have its schema version. Without that, the next command of a
// script could reach a node that does not know a new table yet.
func awaitSchemaAgreement(ctx context.Context, node client.Querier) error {
	for deadline := time.Now().Add(agreementMax); time.Now().Before(deadline); {
		members, err := client.Members(ctx, node, "")
		if err != nil {
			return err
		}
		differs := func(m client.Member) bool {
			version := m.Text("schema_version")
			return version != "" && version != members[0].Text("schema_version")
		}
		if !slices.ContainsFunc(members, differs) {
			return nil
		}
		if !pause.For(ctx, agreementPoll) {
			return ctx.Err()
		}
	}
	return errSchemaMismatch
}
