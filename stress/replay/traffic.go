package replay

import (
	"time"

	"helenus/internal/cql/parse"
)

// Traffic is what a log has for one table. Each statement of a batch counts as a write.
type Traffic struct {
	Reads int64
	// ReadRate and WriteRate are per second, in the table's busiest minute, or in all of a shorter log.
	ReadRate, WriteRate float64
}

// tablesMax limits the tables whose traffic is counted.
const tablesMax = 5000

// trafficCounter counts the requests of each table.
type trafficCounter struct {
	tables       map[parse.QualifiedName]*tableCounter
	first, final time.Time
}

type tableCounter struct {
	reads            int64
	current, busiest minute
}

type minute struct {
	start         time.Time
	reads, writes int64
}

func (c *trafficCounter) add(r *request) {
	if c.tables == nil {
		c.tables = map[parse.QualifiedName]*tableCounter{}
		c.first = r.Start
	}
	if r.Start.After(c.final) {
		c.final = r.Start
	}

	for _, s := range r.statements {
		t := c.tables[s.table]
		if t == nil {
			if len(c.tables) == tablesMax {
				continue
			}
			t = &tableCounter{}
			c.tables[s.table] = t
		}
		t.add(r.Start, r.isRead())
	}
}

func (t *tableCounter) add(start time.Time, isRead bool) {
	if start.Sub(t.current.start).Abs() >= time.Minute {
		t.current = minute{start: start}
	}
	if isRead {
		t.reads++
		t.current.reads++
	} else {
		t.current.writes++
	}
	if t.current.reads+t.current.writes > t.busiest.reads+t.busiest.writes {
		t.busiest = t.current
	}
}

// Traffic returns the traffic of each table. It includes the writes that are not sent.
func (p *Plan) Traffic() map[parse.QualifiedName]Traffic {
	seconds := min(max(p.traffic.final.Sub(p.traffic.first), time.Second), time.Minute).Seconds()
	all := map[parse.QualifiedName]Traffic{}
	for name, t := range p.traffic.tables {
		all[name] = Traffic{t.reads, float64(t.busiest.reads) / seconds, float64(t.busiest.writes) / seconds}
	}
	return all
}
