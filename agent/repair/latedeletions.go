package repair

import (
	"slices"

	"helenus/store/row"
)

// The pages of a partition or row are read at different times. A deletion that reaches the replica in between hides
// data from the later pages, but the merge has already passed the place of that deletion. The other replicas would get
// neither the data nor the deletion, and keep older values. That matters if the deletion is a failed write or one at
// ONE, because it may reach no other replica. So such deletions are forwarded apart from the merge.

// forwardDeletion forwards the partition deletion of a later page, if it is new.
func (p *part) forwardDeletion(d row.Deletion) error {
	if !d.Supersedes(p.deletion) {
		return nil
	}
	p.deletion = d
	b := p.beginUpdate()
	b.DeletePartition(d)
	return p.source.forward(b.Finish(nil))
}

// forwardDeletions forwards the deletions of a later page of cells that the first page did not have. later is that
// page, and may be nil. inRange is the range deletion that covers it, and is forwarded as a deletion of this row alone.
func (c *remoteCells) forwardDeletions(later *row.Row, inRange row.Deletion) error {
	deletion := inRange
	var collections []row.ComplexDeletion
	if later != nil {
		if later.Deletion.Supersedes(deletion) {
			deletion = later.Deletion
		}
		collections = slices.DeleteFunc(slices.Clone(later.Complex),
			func(d row.ComplexDeletion) bool { return slices.Contains(c.first.Complex, d) })
	}

	isNew := deletion.Supersedes(c.first.Deletion) && deletion.Supersedes(c.of.open)
	if !isNew && len(collections) == 0 {
		return nil
	}

	t, b := c.of.source.command.Table, c.of.beginUpdate()
	if c.first.Static {
		b.BeginStatic()
	} else {
		values := row.ReadValues(t.ClusteringTypes(), len(t.Clustering), c.first.Clustering.Values)
		clustering, err := values.All(nil)
		if err != nil {
			return err
		}
		b.BeginRow(clustering...)
	}

	if isNew {
		b.DeleteRow(deletion)
	}
	for _, d := range collections {
		b.DeleteComplex(row.ColumnsOf(t, c.first.Static)[d.Column], d.Deletion)
	}
	b.EndRow()
	return c.of.source.forward(b.Finish(nil))
}

func (p *part) beginUpdate() *row.Builder {
	b := new(row.Builder)
	b.Reset()
	b.Begin(p.source.command.Table, p.Key().Bytes)
	return b
}

// forward writes a mutation of this source's replica to the other replicas that receive data.
func (s *source) forward(mutation []byte) error {
	for to := range s.session.to {
		if to == s.at || !s.session.receives(to) || s.session.spec.Preview {
			continue
		}
		if err := s.session.write(s.ctx, s.command.Table, to, mutation); err != nil {
			return err
		}
	}
	return nil
}
