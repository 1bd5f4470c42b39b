package replication

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/test/sim"
	"helenus/internal/test/sim/harness"
	"helenus/internal/test/testenv"
)

// readPage reads one page at QUORUM and returns its rows and paging state.
func readPage(r *harness.Cluster,
	a *sim.Actor, n *sim.Node, text string, size int32, from []byte,
) (rows []string, state []byte, err error) {
	res, err := r.Request(a, n, func(req *proto.Request) {
		req.Params.Consistency = helenus.Quorum
		req.Params.PageSize = size
		req.Params.PagingState = from
	}, text)
	if err != nil {
		return nil, nil, err
	}
	lines, err := harness.FormatRows(res)
	if lines != "" {
		rows = strings.Split(lines, "\n")
	}
	return rows, bytes.Clone(res.Rows.PagingState), err
}

// TestPagingAcrossCoordinators checks that paging returns each live row exactly once and in order, for many page sizes.
// Some deletes reached only some replicas, nodes restart between pages, and each page uses a different coordinator.
func TestPagingAcrossCoordinators(t *testing.T) {
	for _, seed := range testenv.SeedList(1) {
		harness.Run(t, seed,
			sim.Layout{Nodes: 4, Racks: 3, Settings: map[string]string{"hinted_handoff_enabled": "false"}},
			func(r *harness.Cluster) {
				p := &paging{Cluster: r}
				p.fill()
				sizes := []int32{1, 2, 3, 5, 7, 12, 100}
				if harness.IsLong() {
					sizes = nil
					for size := range int32(60) {
						sizes = append(sizes, size+1)
					}
				}
				for _, q := range []string{
					"SELECT k, c, v FROM ks.p",
					"SELECT k, c, v FROM ks.p WHERE k = 3",
					"SELECT k, c, v FROM ks.p WHERE k = 3 AND c > 2 ORDER BY c DESC",
					"SELECT k, c, v FROM ks.p WHERE k IN (1, 3, 5)",
					"SELECT k, c, v FROM ks.p LIMIT 17",
					"SELECT k, c, v FROM ks.p PER PARTITION LIMIT 2",
					"SELECT DISTINCT k, s FROM ks.p",
					"SELECT k, c, v FROM ks.p WHERE v = 1 ALLOW FILTERING",
				} {
					whole, err := r.Query(r.Nodes[0], helenus.Quorum, q)
					if err != nil || whole == "" {
						r.Errorf("%s: %q, %v", q, whole, err)
					}
					for _, size := range sizes {
						p.compare(q, size, strings.Split(whole, "\n"))
					}
				}
			})
	}
}

type paging struct {
	*harness.Cluster
	pages, restarts int
}

const pagedKeys = 9

// fill writes rows, and deletes some of them on two replicas of three.
func (p *paging) fill() {
	p.Define("CREATE TABLE ks.p (k int, c int, s int static, v int, PRIMARY KEY (k, c)) WITH read_repair = 'NONE'")
	live := map[[2]int]bool{}
	var texts []string
	for k := range pagedKeys {
		texts = append(texts, fmt.Sprintf("UPDATE ks.p SET s = %d WHERE k = %d", k, k))
		for c := range 2 + 4*(k%4) {
			live[[2]int{k, c}] = true
			texts = append(texts, fmt.Sprintf("INSERT INTO ks.p (k, c, v) VALUES (%d, %d, %d)", k, c, (k+c)%3))
		}
	}
	p.Must(p.Nodes[0], helenus.All, texts...)
	for i, absent := range p.Nodes {
		p.StopAndWait(absent)
		other := p.Nodes[(i+1)%len(p.Nodes)]
		p.Must(other, helenus.Quorum,
			fmt.Sprintf("DELETE FROM ks.p WHERE k = 3 AND c = %d", 2*i),
			fmt.Sprintf("DELETE FROM ks.p WHERE k = %d AND c >= %d", i+4, 3),
			fmt.Sprintf("DELETE FROM ks.p WHERE k = 7 AND c > %d AND c < %d", 3*i, 3*i+3))
		delete(live, [2]int{3, 2 * i})
		for c := range 99 {
			if c >= 3 {
				delete(live, [2]int{i + 4, c})
			}
			if c > 3*i && c < 3*i+3 {
				delete(live, [2]int{7, c})
			}
		}
		if i == 2 {
			p.Must(other, helenus.Quorum, "DELETE FROM ks.p WHERE k = 2")
			for c := range 99 {
				delete(live, [2]int{2, c})
			}
		}
		p.RestartAndWait(absent)
	}
	var want []string
	for at := range live {
		want = append(want, fmt.Sprint(at[0], at[1]))
	}
	slices.Sort(want)
	got, err := p.Query(p.Nodes[0], helenus.Quorum, "SELECT k, c FROM ks.p WHERE c >= 0 ALLOW FILTERING")
	if harness.SortLines(got) != strings.Join(want, "\n") || err != nil {
		p.Errorf("%q, %v; want %q", harness.SortLines(got), err, want)
	}
}

// compare pages through a query and compares the result with want. It occasionally restarts a node between two pages.
func (p *paging) compare(text string, size int32, want []string) {
	if p.T.Failed() {
		return
	}
	var got []string
	var state []byte
	for {
		p.pages++
		n := p.Nodes[p.pages%len(p.Nodes)]
		if p.pages%97 == 0 {
			p.restarts++
			dead := p.Nodes[(p.pages+1)%len(p.Nodes)]
			p.Kill(dead)
			p.RestartAndWait(dead)
		}
		var page []string
		p.Do("reader", func(a *sim.Actor) (err error) {
			page, state, err = readPage(p.Cluster, a, n, text, size, state)
			return err
		})
		got = append(got, page...)
		if len(page) > int(size) {
			p.Errorf("page size %d, but got %d rows", size, len(page))
		}
		if state == nil || p.T.Failed() {
			break
		}
	}
	if !slices.Equal(got, want) {
		p.Errorf("%s in pages of %d: %q, want %q", text, size, got, want)
	}
}
