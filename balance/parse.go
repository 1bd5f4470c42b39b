package balance

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"
)

// RingSchema identifies the JSON format of a Ring.
const RingSchema = "helenus.ring/1"

type ringJSON struct {
	Schema        string         `json:"schema"`
	Circumference text           `json:"circumference,omitempty"`
	Min           text           `json:"min,omitempty"`
	Partitioner   string         `json:"partitioner,omitempty"`
	Nodes         []nodeJSON     `json:"nodes"`
	Keyspaces     []keyspaceJSON `json:"keyspaces,omitempty"`
	Loads         []loadJSON     `json:"loads,omitempty"`
}

type loadJSON struct {
	Name    string       `json:"name"`
	DC      string       `json:"dc,omitempty"`
	RF      int          `json:"rf"`
	Bytes   []sampleJSON `json:"bytes"`
	Traffic []sampleJSON `json:"traffic,omitempty"`
}

type sampleJSON struct {
	Token  text   `json:"token"`
	Amount uint64 `json:"amount"`
	Table  string `json:"table,omitempty"`
}

func (r *Ring) parseSamples(in []sampleJSON) (out []Sample, _ error) {
	for _, s := range in {
		at, err := r.ParseToken(string(s.Token))
		if err != nil {
			return nil, err
		}
		out = append(out, Sample{at, s.Amount, s.Table})
	}
	return out, nil
}

func (r *Ring) formatSamples(in []Sample) (out []sampleJSON) {
	for _, s := range in {
		out = append(out, sampleJSON{text(r.FormatToken(s.At)), s.Amount, s.Table})
	}
	return out
}

type nodeJSON struct {
	ID       string        `json:"id"`
	HostID   string        `json:"host_id,omitempty"`
	DC       string        `json:"dc,omitempty"`
	Rack     string        `json:"rack,omitempty"`
	Weight   numberLiteral `json:"weight,omitempty"`
	State    string        `json:"state,omitempty"`
	Load     text          `json:"load_bytes,omitempty"`
	DiskFree text          `json:"disk_free_bytes,omitempty"`
	Tokens   []text        `json:"tokens"`
	Token    text          `json:"token,omitempty"`
}

type keyspaceJSON struct {
	Name     string         `json:"name"`
	Strategy string         `json:"strategy"`
	RF       *int           `json:"rf,omitempty"`
	DCs      map[string]int `json:"dcs,omitempty"`
	PerToken Decimal        `json:"bytes_per_token,omitempty"`
	Density  [][2]text      `json:"density,omitempty"`
}

// numberLiteral is a Decimal that is written to JSON as a number instead of a string.
type numberLiteral Decimal

// MarshalJSON implements json.Marshaler.
func (l numberLiteral) MarshalJSON() ([]byte, error) { return []byte(l), nil }

// UnmarshalJSON accepts a string or a number.
func (l *numberLiteral) UnmarshalJSON(data []byte) error { return (*Decimal)(l).UnmarshalJSON(data) }

// text is a JSON string or number, kept as written.
type text string

// UnmarshalJSON implements json.Unmarshaler.
func (t *text) UnmarshalJSON(b []byte) error {
	if bytes.Equal(b, []byte("null")) {
		return nil
	}
	s, err := stringOrNumber(b)
	*t = text(s)
	return err
}

// Parse decodes and validates a ring in JSON.
func Parse(data []byte) (*Ring, error) {
	var in ringJSON
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields() // a misspelled disk_free_bytes would silently disable the disk check
	if err := dec.Decode(&in); err != nil {
		return nil, fmt.Errorf("balance: ring JSON: %w", err)
	}
	if _, err := dec.Token(); err != io.EOF {
		return nil, errors.New("balance: ring JSON: unexpected data after the ring")
	}
	if in.Schema != "" && in.Schema != RingSchema {
		return nil, fmt.Errorf("balance: ring JSON: schema is %q, not %q", in.Schema, RingSchema)
	}

	r, err := in.emptyRing()
	if err != nil {
		return nil, err
	}

	for i := range in.Nodes {
		n, err := in.Nodes[i].node(r)
		if err != nil {
			return nil, fmt.Errorf("balance: node %s: %w", in.Nodes[i].ID, err)
		}
		r.Nodes = append(r.Nodes, n)
	}

	for i := range in.Keyspaces {
		k, err := in.Keyspaces[i].keyspace(r)
		if err != nil {
			return nil, fmt.Errorf("balance: keyspace %s: %w", in.Keyspaces[i].Name, err)
		}
		r.Keyspaces = append(r.Keyspaces, k)
	}

	for _, l := range in.Loads {
		sizes, sizesErr := r.parseSamples(l.Bytes)
		traffic, trafficErr := r.parseSamples(l.Traffic)
		if err := errors.Join(sizesErr, trafficErr); err != nil {
			return nil, fmt.Errorf("balance: load of %s: %w", l.Name, err)
		}
		r.Loads = append(r.Loads, Load{Name: l.Name, DC: l.DC, Factor: l.RF, Bytes: sizes, Traffic: traffic})
	}

	r.everyDC()
	return r, r.Check()
}

// everyDC expands a shorthand of the JSON format. If a NetworkTopologyStrategy keyspace has "rf" instead of "dcs", it
// gets that replication factor in every datacenter.
func (r *Ring) everyDC() {
	for i := range r.Keyspaces {
		k := &r.Keyspaces[i]
		if k.Strategy != NetworkStrategy || len(k.DCs) > 0 || k.RF == 0 {
			continue
		}
		k.DCs = map[string]int{}
		for v := range r.Nodes {
			k.DCs[r.Nodes[v].DC] = k.RF
		}
		k.RF = 0
	}
}

func (in *ringJSON) emptyRing() (*Ring, error) {
	if in.Circumference == "" && in.Min != "" {
		return nil, errors.New("balance: ring JSON: min is given without circumference")
	}
	if in.Circumference == "" {
		name := in.Partitioner
		if name == "" {
			name = Murmur3
		}
		return NewRing(name)
	}

	r := &Ring{Partitioner: shortStrategy(in.Partitioner), Min: new(big.Int)}
	var err error
	if in.Min != "" {
		r.Min, err = number("min", in.Min)
		if err != nil {
			return nil, fmt.Errorf("balance: ring JSON: %w", err)
		}
	}
	r.Circumference, err = number("circumference", in.Circumference)
	if err != nil {
		return nil, fmt.Errorf("balance: ring JSON: %w", err)
	}

	if err := r.checkShape(); err != nil {
		return nil, err
	}
	if r.Partitioner == ByteOrdered {
		whole, err := NewRing(ByteOrdered)
		if err != nil || r.Min.Cmp(whole.Min) != 0 || r.Circumference.Cmp(whole.Circumference) != 0 {
			return nil, fmt.Errorf("balance: ring JSON: tokens of %s are the first %d bytes of keys; omit min and "+
				"circumference", ByteOrdered, byteOrderedBytes)
		}
	}
	return r, nil
}

func number(what string, s text) (*big.Int, error) {
	n, ok := new(big.Int).SetString(string(s), 10)
	if !ok || len(s) > 45 {
		return nil, fmt.Errorf("%s %q is not a whole number", what, string(s))
	}
	return n, nil
}

func (j *nodeJSON) node(r *Ring) (n Node, err error) {
	n = Node{ID: j.ID, HostID: j.HostID, DC: j.DC, Rack: j.Rack, State: j.State}
	n.Weight, err = ParseWeight(Decimal(j.Weight))
	if err != nil {
		return n, err
	}
	for _, f := range []struct {
		what string
		text text
		into **big.Int
	}{{"load_bytes", j.Load, &n.Load}, {"disk_free_bytes", j.DiskFree, &n.DiskFree}} {
		if f.text == "" || f.text == "?" {
			continue
		}
		*f.into, err = number(f.what, f.text)
		if err != nil {
			return n, err
		}
	}
	if j.Token != "" {
		j.Tokens = append(j.Tokens, j.Token)
	}
	for _, t := range j.Tokens {
		p, err := r.ParseToken(string(t))
		if err != nil {
			return n, err
		}
		n.Tokens = append(n.Tokens, p)
	}
	return n, nil
}

// ParseWeight parses a weight above 0 and up to 1000. The empty string means WeightOne.
func ParseWeight(d Decimal) (Weight, error) {
	if d == "" {
		return WeightOne, nil
	}
	rat := d.Rat()
	if rat == nil || rat.Sign() <= 0 || rat.Cmp(big.NewRat(1000, 1)) > 0 {
		return 0, fmt.Errorf("weight %q is not a number above 0 and up to 1000", string(d))
	}
	rat.Mul(rat, big.NewRat(int64(WeightOne), 1))
	w := new(big.Int).Quo(rat.Num(), rat.Denom()).Int64()
	return Weight(max(w, 1)), nil
}

func (j *keyspaceJSON) keyspace(r *Ring) (k Keyspace, err error) {
	k = Keyspace{Name: j.Name, Strategy: shortStrategy(j.Strategy), DCs: j.DCs, PerToken: j.PerToken}
	if j.RF != nil {
		k.RF = *j.RF
	}
	if k.Strategy == NetworkStrategy && k.RF != 0 && len(k.DCs) > 0 {
		return k, fmt.Errorf("%s takes either rf (one factor for all datacenters) or dcs, not both", NetworkStrategy)
	}
	for _, d := range j.Density {
		at, err := r.ParseToken(string(d[0]))
		if err != nil {
			return k, fmt.Errorf("density: %w", err)
		}
		if _, _, err := Decimal(d[1]).parse(); err != nil {
			return k, fmt.Errorf("density at %s: %w", d[0], err)
		}
		k.Density = append(k.Density, Density{at, Decimal(d[1])})
	}
	slices.SortStableFunc(k.Density, func(a, b Density) int { return a.After.Compare(b.After) })
	return k, nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (r *Ring) UnmarshalJSON(data []byte) error {
	parsed, err := Parse(data)
	if err == nil {
		*r = *parsed
	}
	return err
}

// MarshalJSON writes the helenus.ring/1 form.
func (r *Ring) MarshalJSON() ([]byte, error) {
	out := ringJSON{Schema: RingSchema, Circumference: text(r.Circumference.String()), Min: text(r.Min.String()),
		Partitioner: r.Partitioner, Nodes: []nodeJSON{}}
	for i := range r.Nodes {
		n := &r.Nodes[i]
		j := nodeJSON{
			ID:     n.ID,
			HostID: n.HostID,
			DC:     n.DC,
			Rack:   n.Rack,
			State:  n.State,
			Weight: numberLiteral(n.Weight.decimal()),
			Tokens: []text{},
		}
		if n.Load != nil {
			j.Load = text(n.Load.String())
		}
		if n.DiskFree != nil {
			j.DiskFree = text(n.DiskFree.String())
		}
		for _, t := range n.Tokens {
			j.Tokens = append(j.Tokens, text(r.FormatToken(t)))
		}
		out.Nodes = append(out.Nodes, j)
	}

	for _, k := range r.Keyspaces {
		j := keyspaceJSON{Name: k.Name, Strategy: k.Strategy, DCs: k.DCs, PerToken: k.PerToken}
		if len(k.DCs) == 0 {
			rf := k.RF
			j.RF = &rf
		}
		for _, d := range k.Density {
			j.Density = append(j.Density, [2]text{text(r.FormatToken(d.After)), text(d.Factor)})
		}
		out.Keyspaces = append(out.Keyspaces, j)
	}

	for _, l := range r.Loads {
		out.Loads = append(out.Loads,
			loadJSON{l.Name, l.DC, l.Factor, r.formatSamples(l.Bytes), r.formatSamples(l.Traffic)})
	}

	return json.Marshal(out)
}

func (w Weight) decimal() Decimal {
	text := new(big.Rat).SetFrac64(int64(w.Value()), int64(WeightOne)).FloatString(6)
	return Decimal(strings.TrimRight(strings.TrimRight(text, "0"), "."))
}
