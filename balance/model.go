package balance

import (
	"fmt"
	"maps"
	"math/big"
	"slices"
	"sort"
)

// Model is the indexed form of a Ring, in which nodes, datacenters and racks are numbered. A "domain" is the set of
// nodes among which replicas are placed: one datacenter with NetworkTopologyStrategy, or AllDatacenters with
// SimpleStrategy.
type Model struct {
	Ring     *Ring
	Size     Position
	DCOf     []int32 // by node
	RackOf   []int32 // by node; a rack belongs to one datacenter
	DCs      []string
	Racks    []string
	rackDC   []int32
	spaces   []*KeyspaceData
	Places   []*Placement
	Scale    int // amounts are in units of 10^-Scale bytes
	denseMax uint64
	assumed  bool // the ring has no keyspaces, so one replica is assumed
	ByID     map[string]int
}

// AllDatacenters is the domain of SimpleStrategy, which ignores datacenters.
const AllDatacenters = -1

// Placement is one way of placing replicas in a domain, such as three rack-aware replicas in one datacenter. Keyspaces
// with the same Placement have the same replicas for every token, so they share one value, and Data lists them.
type Placement struct {
	Domain    int
	Factor    int
	RackAware bool
	Data      []*KeyspaceData
	Load      *Load // nil unless the ring is sampled
	traffic   *KeyspaceData
}

// KeyspaceData describes how the data of a keyspace is spread along the ring, counting one replica. The tokens in Cuts
// divide the ring into segments of constant density: segment i is (Cuts[i], Cuts[i+1]] and has density[i] bytes per
// token. cum[i] is the total size of the segments before it.
type KeyspaceData struct {
	name    string
	Cuts    []Position
	density []uint64
	cum     []Bytes
	Total   Bytes
}

// NewModel indexes a ring. It fails if a density is too large to represent.
func NewModel(r *Ring) (*Model, error) {
	m := &Model{Ring: r, Size: r.Size(), ByID: make(map[string]int, len(r.Nodes))}
	m.index()
	if r.Sampled() {
		m.addLoads()
		return m, nil
	}
	keyspaces := r.Keyspaces
	if !r.ReplicationKnown() {
		m.assumed = true
		keyspaces = []Keyspace{{Strategy: NetworkStrategy, DCs: map[string]int{}}}
		for _, dc := range m.DCs {
			keyspaces[0].DCs[dc] = 1
		}
	}
	if err := m.chooseScale(keyspaces); err != nil {
		return nil, err
	}
	for i := range keyspaces {
		if keyspaces[i].replicated() {
			m.addSpace(&keyspaces[i])
		}
	}
	return m, nil
}

// replicated reports whether k has replicas that are placed by token. If not, moving tokens does not affect it.
func (k *Keyspace) replicated() bool { return shortStrategy(k.Strategy) != local && k.factorMax() > 0 }

func (k *Keyspace) factorMax() int {
	most := k.RF
	for _, rf := range k.DCs {
		most = max(most, rf)
	}
	return most
}

// index numbers datacenters and racks in the order of their names.
func (m *Model) index() {
	type rack struct{ dc, rack string }
	dcs, racks := map[string]int32{}, map[rack]int32{}
	for i := range m.Ring.Nodes {
		n := &m.Ring.Nodes[i]
		m.ByID[n.ID] = i
		dcs[n.DC], racks[rack{n.DC, n.Rack}] = 0, 0
	}
	m.DCs = slices.Sorted(maps.Keys(dcs))
	for i, dc := range m.DCs {
		dcs[dc] = int32(i)
	}
	order := slices.SortedFunc(maps.Keys(racks), func(a, b rack) int {
		return slices.Compare([]string{a.dc, a.rack}, []string{b.dc, b.rack})
	})
	for i, k := range order {
		racks[k] = int32(i)
		m.Racks, m.rackDC = append(m.Racks, k.rack), append(m.rackDC, dcs[k.dc])
	}
	for i := range m.Ring.Nodes {
		n := &m.Ring.Nodes[i]
		m.DCOf, m.RackOf = append(m.DCOf, dcs[n.DC]), append(m.RackOf, racks[rack{n.DC, n.Rack}])
	}
}

// densityDigits is the number of decimal digits kept of each density, counted from the first digit of the largest
// density. More digits would not always fit in a uint64.
const densityDigits = 18

// chooseScale sets m.Scale, the number of decimal places in all amounts of data. Densities can be fractions of a byte
// per token, but the arithmetic uses integers. The scale is the smallest that makes every density an integer, reduced
// if the largest density would then have more than densityDigits digits.
func (m *Model) chooseScale(keyspaces []Keyspace) error {
	digits := -1 << 30
	for i := range keyspaces {
		for _, d := range keyspaces[i].factors() {
			num := d.Num()
			if num.Sign() == 0 {
				continue
			}
			m.Scale = max(m.Scale, decimals(d))
			whole := new(big.Int).Quo(new(big.Int).Mul(num, pow10(decimalMax)), d.Denom())
			digits = max(digits, len(whole.String())-decimalMax)
		}
	}
	if m.Scale > 0 && m.Scale+digits > densityDigits {
		m.Scale = max(0, densityDigits-digits)
	}
	if digits > densityDigits {
		return fmt.Errorf("balance: a density of %d digits is too large", digits)
	}
	return nil
}

// decimals returns the number of decimal places needed to write r exactly. The number is finite because r is a product
// of decimal numbers.
func decimals(r *big.Rat) (n int) {
	ten := big.NewInt(10)
	for num := new(big.Int).Set(r.Num()); n < 2*decimalMax; n++ {
		if new(big.Int).Rem(num, r.Denom()).Sign() == 0 {
			break
		}
		num.Mul(num, ten)
	}
	return n
}

// factors returns the densities of k in bytes per token. The first element applies at the start of the ring, and is
// followed by one element for each entry of k.Density.
func (k *Keyspace) factors() []*big.Rat {
	base := big.NewRat(1, 1)
	if k.PerToken != "" {
		base = k.PerToken.Rat()
	}
	if len(k.Density) == 0 {
		return []*big.Rat{base}
	}
	out := []*big.Rat{nil}
	for _, d := range k.Density {
		out = append(out, new(big.Rat).Mul(base, d.Factor.Rat()))
	}
	out[0] = out[len(out)-1]
	return out
}

func (m *Model) addSpace(k *Keyspace) {
	s := &KeyspaceData{name: k.Name}
	unit := new(big.Rat).SetInt(pow10(m.Scale))
	for i, f := range k.factors() {
		v := new(big.Rat).Mul(f, unit)
		density := new(big.Int).Quo(v.Num(), v.Denom()).Uint64()
		m.denseMax = max(m.denseMax, density)
		at := Position{}
		if i > 0 {
			at = k.Density[i-1].After
		}
		if i == 1 && at.IsZero() {
			s.density[0] = density
			continue
		}
		s.Cuts, s.density = append(s.Cuts, at), append(s.density, density)
	}

	for i := range s.Cuts {
		s.cum = append(s.cum, s.Total)
		end := m.Size
		if i+1 < len(s.Cuts) {
			end = s.Cuts[i+1]
		}
		s.Total = s.Total.Add(bytesIn(end.Sub(s.Cuts[i]), s.density[i]))
	}

	m.spaces = append(m.spaces, s)
	if shortStrategy(k.Strategy) == SimpleStrategy {
		m.placeAt(AllDatacenters, k.RF, false, s)
		return
	}
	for dc, name := range m.DCs {
		if rf := k.DCs[name]; rf > 0 {
			m.placeAt(dc, rf, true, s)
		}
	}
}

func (m *Model) placeAt(domain, factor int, rackAware bool, s *KeyspaceData) {
	for _, p := range m.Places {
		if p.Domain == domain && p.Factor == factor && p.RackAware == rackAware {
			p.Data = append(p.Data, s)
			return
		}
	}
	m.Places = append(
		m.Places,
		&Placement{Domain: domain, Factor: factor, RackAware: rackAware, Data: []*KeyspaceData{s}},
	)
}

// TokensAsData returns a Placement with one replica in which every token counts as one byte. Planners use it to balance
// the token ranges of a domain that stores no data.
func (m *Model) TokensAsData(domain int) *Placement {
	s := &KeyspaceData{Cuts: []Position{{}}, density: []uint64{1}, cum: []Bytes{{}}, Total: bytesIn(m.Size, 1)}
	return &Placement{Domain: domain, Factor: 1, Data: []*KeyspaceData{s}}
}

// DensityAt returns the bytes per token just after p.
func (d *KeyspaceData) DensityAt(p Position) uint64 {
	i := len(d.Cuts) - 1
	for i > 0 && p.Less(d.Cuts[i]) {
		i--
	}
	return d.density[i]
}

// UpTo returns how many bytes one replica has from the start of the ring up to p.
func (d *KeyspaceData) UpTo(p Position) Bytes {
	if len(d.Cuts) == 1 {
		return bytesIn(p, d.density[0])
	}
	i := sort.Search(len(d.Cuts), func(i int) bool { return !d.Cuts[i].Less(p) })
	if i == 0 {
		return Bytes{}
	}
	return d.cum[i-1].Add(bytesIn(p.Sub(d.Cuts[i-1]), d.density[i-1]))
}

// between returns the bytes of one replica in (a, b]. If a equals b, that is the whole ring.
func (d *KeyspaceData) between(a, b Position) Bytes {
	if a.Less(b) {
		return d.UpTo(b).Sub(d.UpTo(a))
	}
	return d.Total.Sub(d.UpTo(a)).Add(d.UpTo(b))
}

// Between returns the bytes in the range (a, b], counting one replica of each of the placement's keyspaces. If a equals
// b, the range is the whole ring.
func (p *Placement) Between(a, b Position) (sum Bytes) {
	for _, s := range p.Data {
		sum = sum.Add(s.between(a, b))
	}
	return sum
}

// uniform reports whether data is spread evenly over the tokens.
func (m *Model) uniform() bool {
	for _, s := range m.spaces {
		if len(s.Cuts) > 1 {
			return false
		}
	}
	return true
}

// show formats an amount in bytes.
func (m *Model) show(a Bytes) Amount { return show(a.Big(), m.Scale) }

// InDomain reports whether a node belongs to a domain.
func (m *Model) InDomain(node, domain int) bool {
	return domain == AllDatacenters || int(m.DCOf[node]) == domain
}

// DensityAt returns the bytes per token just after the given token, summed over the placement's keyspaces.
func (p *Placement) DensityAt(at Position) (sum float64) {
	for _, s := range p.Data {
		sum += float64(s.DensityAt(at))
	}
	return sum
}

// RacksIn returns how many racks a domain has.
func (m *Model) RacksIn(domain int) (n int) {
	for _, dc := range m.rackDC {
		if int(dc) == domain || domain == AllDatacenters {
			n++
		}
	}
	return n
}
