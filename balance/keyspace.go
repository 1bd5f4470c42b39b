package balance

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
)

// ParseKeyspace parses a keyspace's replication options. With LocalStrategy or EverywhereStrategy, the result has
// neither RF nor DCs.
func ParseKeyspace(name string, options map[string]string) (Keyspace, error) {
	class := options["class"]
	k := Keyspace{Name: name, Strategy: class[strings.LastIndexByte(class, '.')+1:]}
	for option, value := range options {
		if option == "class" || k.Strategy == local || k.Strategy == EverywhereStrategy {
			continue
		}
		n, err := strconv.Atoi(value)
		switch {
		case strings.Contains(value, "/"):
			return k, fmt.Errorf("keyspace %s: transient replication (%s: %s) is not supported", name, option, value)
		case err != nil:
			return k, fmt.Errorf("keyspace %s: replication option %s is %q, not a number", name, option, value)
		case k.Strategy == "NetworkTopologyStrategy":
			if k.DCs == nil {
				k.DCs = map[string]int{}
			}
			k.DCs[option] = n
		default:
			k.RF = n
		}
	}
	switch k.Strategy {
	case SimpleStrategy, NetworkStrategy, local, EverywhereStrategy:
		return k, nil
	}
	return k, fmt.Errorf("keyspace %s: replication by %s is not supported", name, class)
}

// SpreadLoads derives the keyspaces' sizes from the nodes' loads, assuming that data is spread evenly over all tokens
// and keyspaces.
func (r *Ring) SpreadLoads() {
	sum := new(big.Int)
	for i := range r.Nodes {
		if r.Nodes[i].Load != nil {
			sum.Add(sum, r.Nodes[i].Load)
		}
	}
	copies := 0
	for _, k := range r.Keyspaces {
		copies += k.RF
		for _, rf := range k.DCs {
			copies += rf
		}
	}
	if sum.Sign() == 0 || copies == 0 {
		return
	}
	perToken := new(big.Rat).SetFrac(sum, new(big.Int).Mul(r.Circumference, big.NewInt(int64(copies))))
	f, _ := perToken.Float64()
	for i := range r.Keyspaces {
		r.Keyspaces[i].PerToken = DecimalOf(f)
		r.Keyspaces[i].Density = nil
	}
	r.Notes = append(r.Notes, "sizes are the nodes' loads, assumed to be spread evenly over the tokens")
}

// digits is the number of significant digits to which DecimalOf rounds. It is far more than any size estimate has.
const digits = 12

// DecimalOf formats a positive float with 12 significant digits and no exponent.
func DecimalOf(f float64) Decimal {
	rounded, _ := strconv.ParseFloat(strconv.FormatFloat(f, 'g', digits, 64), 64)
	return Decimal(strconv.FormatFloat(rounded, 'f', -1, 64))
}
