package row

// Buffered is a whole partition held in memory. It is for tests, and for small partitions that are read more than once.
type Buffered struct {
	PartitionKey Key
	Deleted      Deletion
	Static       *Row
	Rows         []Unfiltered // rows and markers in clustering order
	arena        Arena
}

// Buffer copies all of p into memory. It does not close p, which must not be reversed.
func Buffer(p Partition) (*Buffered, error) {
	k := &Buffered{Deleted: p.Deletion()}
	k.PartitionKey = Key{Prefix: p.Key().Prefix, Bytes: k.arena.Bytes(p.Key().Bytes)}
	if s := p.StaticRow(); s != nil {
		k.Static = new(Row)
		k.arena.Row(k.Static, s)
	}
	for {
		u, err := p.Next()
		if u == nil || err != nil {
			return k, err
		}
		if u.Row != nil {
			r := new(Row)
			k.arena.Row(r, u.Row)
			k.Rows = append(k.Rows, Unfiltered{Row: r})
		} else {
			m := new(Marker)
			k.arena.Marker(m, u.Marker)
			k.Rows = append(k.Rows, Unfiltered{Marker: m})
		}
	}
}

// Partition returns an iterator over b in the given direction.
func (b *Buffered) Partition(reversed bool) Partition {
	return &bufferedPartition{buffered: b, reversed: reversed}
}

type bufferedPartition struct {
	buffered *Buffered
	reversed bool
	next     int
}

func (p *bufferedPartition) Key() Key           { return p.buffered.PartitionKey }
func (p *bufferedPartition) Deletion() Deletion { return p.buffered.Deleted }
func (p *bufferedPartition) StaticRow() *Row    { return p.buffered.Static }
func (p *bufferedPartition) Close() error       { return nil }

func (p *bufferedPartition) Next() (*Unfiltered, error) {
	if p.next >= len(p.buffered.Rows) {
		return nil, nil
	}
	i := p.next
	p.next++
	if p.reversed {
		i = len(p.buffered.Rows) - 1 - i
	}
	return &p.buffered.Rows[i], nil
}

// BufferedPartitions returns an iterator over ks, which must be sorted by key.
func BufferedPartitions(reversed bool, ks ...*Buffered) Partitions {
	return &bufferedPartitions{ks: ks, reversed: reversed}
}

type bufferedPartitions struct {
	ks       []*Buffered
	reversed bool
}

func (p *bufferedPartitions) Next() (Partition, error) {
	if len(p.ks) == 0 {
		return nil, nil
	}
	k := p.ks[0]
	p.ks = p.ks[1:]
	return k.Partition(p.reversed), nil
}

func (p *bufferedPartitions) Close() error { return nil }
