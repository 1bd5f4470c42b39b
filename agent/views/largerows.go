package views

import (
	"context"

	"helenus/agent/replica"
	"helenus/store/matview"
	"helenus/store/row"
)

// largeRows takes the rows that come in pieces out of a build's page, and adds a matview.Copy for each to the page. A
// live row without cells takes the place of each, so that it counts towards the page's limit; limitedRows skips it.
type largeRows struct {
	row.Partitions
	page *page
}

// Next implements row.Partitions.
func (s largeRows) Next() (row.Partition, error) {
	p, err := s.Partitions.Next()
	if p == nil || err != nil {
		return nil, err
	}
	return largeRowsOf{p, s.page}, nil
}

type largeRowsOf struct {
	row.Partition
	page *page
}

// StaticRow implements row.Partition. Views have no static columns.
func (largeRowsOf) StaticRow() *row.Row { return nil }

// Next implements row.Partition.
func (s largeRowsOf) Next() (*row.Unfiltered, error) {
	p := s.page
	u, err := s.Partition.Next()
	if p.atLargeRow = err == nil && u != nil && u.Row != nil && u.Row.Pieces != nil; !p.atLargeRow {
		return u, err
	}
	view := p.schema.Table(p.building.ID)
	if view == nil {
		return nil, errDropped
	}
	c, err := matview.NewCopy(p.command.Table, view, s.Key(), u.Row, p.command.Now)
	if err != nil {
		return nil, err
	}
	key := string(s.Key().Bytes)
	p.copies[key] = append(p.copies[key], c)
	return &row.Unfiltered{Row: &row.Row{Clustering: u.Row.Clustering, Deletion: row.Live(),
		Liveness: row.Liveness{LocalTime: row.NoDeletionTime}}}, nil
}

// copyLargeRows writes the large rows of the partition of an update in p to the view.
func (b *Builder) copyLargeRows(ctx context.Context, update []byte, p *page) error {
	_, key, err := row.PeekUpdate(update)
	for _, c := range p.copies[string(key)] {
		for err == nil && c.Command() != nil {
			next := &replica.CopyPage{Copy: c, PieceBytes: b.opts.PieceBytes, Done: p.done}
			b.opts.Replica.ReadStored(b.opts.Metadata.State().Epoch, c.Command(), next)
			if err = <-next.Done; err == nil {
				err = b.fill(ctx, next.Mutations)
			}
		}
	}
	return err
}

func (b *Builder) fill(ctx context.Context, mutations [][]byte) (err error) {
	for i := 0; i < len(mutations) && err == nil; i++ {
		err = b.opts.Fill(ctx, mutations[i])
	}
	return err
}
