package replica

import (
	"cmp"

	"helenus/internal/cql/schema"
	"helenus/internal/meta"
)

// A request that names a dropped or truncated table is stale: its sender has older metadata. With the newer metadata
// the sender drops the update, or sends it to the table's next generation. The store rejects such a request too, and
// ReasonOf gives that the same meaning, because the store learns of the change first. See agent/cluster/catalog/doc.go.

// checkTable returns an error if a request names a table that has been retired.
func checkTable(s *meta.State, planned meta.Epoch, id schema.TableID) error {
	if planned < s.Epoch && s.Retired(id) {
		return Failed(
			ReasonOutdated,
			"table %s was dropped or truncated after epoch %d, in which the request was planned",
			id,
			planned,
		)
	}
	return nil
}

// checkTables is checkTable for the tables of a batch that a mutation adds to the batchlog: its client may have sent
// the batch after the TRUNCATE, and a replay would apply only a part of it. The mutation's own tables are left to the
// store, which applies the updates for the others; see SkipDropped.
func checkTables(s *meta.State, planned meta.Epoch, mutation []byte) (err error) {
	if planned >= s.Epoch {
		return nil
	}
	check := func(id schema.TableID, _ []byte) { err = cmp.Or(err, checkTable(s, planned, id)) }
	eachBatchedPartition(s, mutation, check)
	return err
}

// Undecodable returns the error for a command that s cannot decode. If the command was planned earlier, its table may
// have been retired since, and the coordinator finds out with the newer metadata.
func Undecodable(s *meta.State, planned meta.Epoch, cause error) error {
	reason := ReasonSchema
	if planned < s.Epoch {
		reason = ReasonOutdated
	}
	return Failed(reason, "%s (at epoch %d)", cause.Error(), s.Epoch)
}
