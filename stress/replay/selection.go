package replay

import (
	"encoding/binary"

	"helenus/internal/cql/parse"
	"helenus/internal/token"
)

// Selection narrows a Load to the reads of one table. The zero value selects all requests.
type Selection struct {
	Table parse.QualifiedName
	// Share, if it is between 0 and 1, selects only the reads in that part of the token ring. The part consists of
	// Stripes evenly spaced ranges. A read without a known token is always selected.
	Share   float64
	Stripes uint64
}

func (s *Selection) isAll() bool { return s.Table == parse.QualifiedName{} }

func (s *Selection) hasStatement(st *statement) bool {
	return s.isAll() || (st.read != nil && st.table == s.Table)
}

func (s *Selection) hasToken(token int64) bool {
	// The product wraps around, and leaves the position within a stripe.
	return s.Share == 0 || float64(uint64(token)*s.Stripes) <= s.Share*(1<<64)
}

// token returns the token of the request's first partition, if its key is bound to a prepared statement.
func (r *request) token() (int64, bool) {
	s, values := r.statements[0], r.Statements[0].Values
	if s.prepared == nil || len(s.prepared.KeyIndexes) == 0 {
		return 0, false
	}
	var key []byte
	for _, i := range s.prepared.KeyIndexes {
		if i >= len(values) {
			return 0, false
		}
		part := values[i].Bytes
		if len(s.prepared.KeyIndexes) == 1 {
			key = part
			break
		}
		key = binary.BigEndian.AppendUint16(key, uint16(len(part)))
		key = append(append(key, part...), 0)
	}
	hash, _ := token.Murmur3(key)
	return int64(hash), true
}
