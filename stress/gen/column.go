package gen

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"helenus/internal/cql/types"
	"helenus/internal/token"
)

// Shape is an entry of a profile's columnspec section, which gives the distributions of a column's values. Unset fields
// get the defaults of cassandra-stress.
type Shape struct {
	Size       Spec   // bytes in a text or blob, or elements in a collection; default uniform(4..8)
	Population Spec   // the numbers from which values are derived; default uniform(1..100b)
	Cluster    Spec   // values of a clustering column in each partition; default fixed(1)
	Words      bool   // generate text from words
	Where      string // file, line and column, for messages
}

const (
	sizeMax       = 1 << 28
	clusterMax    = 1 << 24
	nestingMax    = 16
	fiftyYears    = 50 * 365 * 24 * 60 * 60 * 1000 // in milliseconds
	sizeText      = "uniform(4..8)"
	populationAll = "uniform(1..100b)"
)

// Column generates the values of one column, in the native protocol's encoding.
type Column struct {
	Name string
	Type *types.Type

	hex      bool // generate hexadecimal digits, like the keys of standard1
	words    bool // generate syllables instead of random characters
	salt     int64
	identity Dist
	size     Dist
	cluster  Dist
	elems    []*Column
	random   fasterRandom
	buf      []byte   // holds the elements of a composite value
	values   [][]byte // slices of buf
}

// NewColumn returns a generator for a column of a profile's table.
func NewColumn(name string, t *types.Type, shape Shape) (*Column, error) {
	return newColumn(name, t, shape, salt("seed for stress"+name), 0)
}

// NewStandardColumn returns a generator for a column of the built-in tables of cassandra-stress.
func NewStandardColumn(name string, t *types.Type, size Spec) (*Column, error) {
	return newColumn(name, t, Shape{Size: size}, salt("randomstr"+name), 0)
}

// NewStandardKey returns a generator for the key of the built-in tables of cassandra-stress.
func NewStandardKey(size int) (*Column, error) {
	c, err := newColumn("key", types.Native(types.Blob), Shape{Size: Fixed(int64(size))}, salt("randomstrkey"), 0)
	if err == nil {
		c.hex = true
	}
	return c, err
}

func salt(text string) int64 {
	h, _ := token.Murmur3([]byte(text))
	return int64(h)
}

func orDefault(s Spec, text string) Dist {
	if s.IsZero() {
		s = MustSpec(text)
	}
	return s.New()
}

func newColumn(name string, t *types.Type, shape Shape, salt int64, depth int) (*Column, error) {
	c := &Column{Name: name, Type: t, salt: salt, words: shape.Words && (t.Kind == types.Text || t.Kind == types.ASCII)}
	population := populationAll
	switch t.Kind {
	case types.Timestamp, types.TimeUUID:
		population = fmt.Sprintf("uniform(1..%d)", int64(fiftyYears))
	case types.Invalid, types.Empty, types.Custom:
		return nil, fmt.Errorf("column %s: cannot generate values of type %s", name, t)
	}
	if depth > nestingMax {
		return nil, fmt.Errorf("column %s: its type is nested too deeply", name)
	}

	c.identity = orDefault(shape.Population, population)
	c.size = orDefault(shape.Size, sizeText)
	c.cluster = orDefault(shape.Cluster, "fixed(1)")
	if low, high := Bounds(c.size); low < 0 || high > sizeMax {
		return nil, fmt.Errorf("column %s: sizes from %d to %d must be within 0 to %d", name, low, high, sizeMax)
	}
	if low, high := Bounds(c.cluster); low < 1 || high > clusterMax {
		return nil, fmt.Errorf("column %s: the cluster distribution ranges from %d to %d, but must stay within 1 to %d",
			name, low, high, clusterMax)
	}

	for _, elem := range t.Elems {
		e, err := newColumn(name, elem, shape, salt, depth+1)
		if err != nil {
			return nil, err
		}
		c.elems = append(c.elems, e)
	}

	if _, high := c.bytes(); high > sizeMax {
		return nil, fmt.Errorf(
			"column %s: a value can have %.0f MiB, but a request has at most %d MiB; lower its size, "+
				"which is both the number of a collection's elements and the size of each",
			name,
			high/(1<<20),
			sizeMax>>20,
		)
	}
	return c, nil
}

// bytes estimates the mean and the largest size of a value. The largest collection has elements of the mean size.
func (c *Column) bytes() (mean, high float64) {
	const fixedBytes, lengthBytes = 16, 4
	unit := 0.0
	for _, e := range c.elems {
		each, _ := e.bytes()
		unit += lengthBytes + each
	}
	switch c.Type.Kind {
	case types.ASCII, types.Text, types.Blob:
		unit = 1
	case types.List, types.Set, types.Map:
	case types.Vector:
		return unit * float64(c.Type.Dimension), unit * float64(c.Type.Dimension)
	case types.Tuple, types.UDT:
		return unit, unit
	default:
		return fixedBytes, fixedBytes
	}
	_, most := Bounds(c.size)
	return unit * float64(Average(c.size)), unit * float64(most)
}

// Seed restarts the column's sequence of values from a seed.
func (c *Column) Seed(seed int64) {
	c.identity.Seed(seed ^ c.salt)
	c.cluster.Seed(seed ^ ^c.salt)
	if len(c.elems) == 0 {
		return
	}
	c.size.Seed(seed ^ c.salt)
	for i, e := range c.elems {
		e.Seed(seed*31 + int64(i))
	}
}

// clusterSize returns the number of clustering values in a partition. Call Seed first.
func (c *Column) clusterSize() int { return int(c.cluster.Next()) }

// Append appends the next value.
func (c *Column) Append(dst []byte) []byte {
	if len(c.elems) > 0 {
		return c.appendComposite(dst)
	}
	switch c.Type.Kind {
	case types.ASCII, types.Text, types.Blob:
		return c.appendBytes(dst)
	case types.Double:
		return types.AppendDouble(dst, c.identity.Float())
	case types.Float:
		return types.AppendFloat(dst, float32(c.identity.Float()))
	}
	return appendNumber(dst, c.Type.Kind, c.identity.Next(), c.salt)
}

// appendNumber appends the value of the given type that n maps to.
func appendNumber(dst []byte, kind types.Kind, n, salt int64) []byte {
	switch kind {
	case types.Boolean:
		return types.AppendBoolean(dst, n%2 == 0)
	case types.TinyInt:
		return append(dst, byte(n))
	case types.SmallInt:
		return binary.BigEndian.AppendUint16(dst, uint16(n))
	case types.Int, types.Inet:
		return binary.BigEndian.AppendUint32(dst, uint32(n))
	case types.Date:
		return types.AppendDate(dst, int32(n))
	case types.Decimal:
		return appendVarInt(append(dst, 0, 0, 0, 0), n)
	case types.VarInt:
		return appendVarInt(dst, n)
	case types.UUID:
		return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(n)), uint64(n))
	case types.TimeUUID:
		return appendTimeUUID(dst, n, salt)
	case types.Duration:
		return types.AppendDuration(dst, types.DurationValue{Months: int32(n % 12), Days: int32(n % 28), Nanos: n})
	}
	return types.AppendBigInt(dst, n) // bigint, counter, timestamp, time
}

func appendVarInt(dst []byte, n int64) []byte {
	var b [8]byte
	binary.BigEndian.PutUint64(b[:], uint64(n))
	i := 0
	for i < 7 && ((b[i] == 0 && b[i+1] < 0x80) || (b[i] == 0xff && b[i+1] >= 0x80)) {
		i++
	}
	return append(dst, b[i:]...)
}

// appendTimeUUID appends a version 1 UUID whose low 64 bits are the salt.
func appendTimeUUID(dst []byte, millis, salt int64) []byte {
	const sinceGregory = 0x01B21DD213814000 // from 1582-10-15 to 1970-01-01, in 100 ns
	ticks := uint64(millis*10_000 + sinceGregory)
	high := ticks<<32 | ticks>>32&0xffff<<16 | 1<<12 | ticks>>48&0xfff
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, high), uint64(salt))
}

func (c *Column) appendBytes(dst []byte) []byte {
	seed := c.identity.Next()
	c.size.Seed(seed)
	if c.hex {
		return c.appendHex(dst, int(c.size.Next()))
	}
	c.random.seed(^seed)
	size := int(c.size.Next())
	if c.words {
		return c.appendWords(dst, size)
	}
	at := len(dst)
	dst = slices.Grow(dst, size+7)[:at+(size+7)&^7]
	text := c.Type.Kind != types.Blob
	for i := at; i < len(dst); i += 8 {
		v := uint64(c.random.int64())
		if text {
			// Convert eight random bytes to ASCII at once. Like cassandra-stress, map each byte b to ((b & 127) + 32) &
			// 127.
			v = (v&0x7f7f7f7f7f7f7f7f + 0x2020202020202020) & 0x7f7f7f7f7f7f7f7f
		}
		binary.LittleEndian.PutUint64(dst[i:], v)
	}
	return dst[:at+size]
}

func (c *Column) appendHex(dst []byte, size int) []byte {
	for i := 0; i < size; i += 16 {
		v := c.identity.Next()
		for j := 0; j < 16 && i+j < size; j++ {
			// The digit after 9 is K, not A, because cassandra-stress adds the whole digit to 'A'.
			digit := byte(v & 15)
			if digit < 10 {
				digit += '0'
			} else {
				digit += 'A'
			}
			dst = append(dst, digit)
			v = int64(uint64(v) >> 4)
		}
	}
	return dst
}

// appendComposite appends a collection, tuple, user-defined type or vector.
func (c *Column) appendComposite(dst []byte) []byte {
	rounds := 1 // passes over the element types
	switch c.Type.Kind {
	case types.List, types.Set, types.Map:
		rounds = int(c.size.Next())
	case types.Vector:
		rounds = c.Type.Dimension
	}

	c.buf, c.values = c.buf[:0], c.values[:0]
	ends := make([]int, 0, rounds*len(c.elems))
	for range rounds {
		for _, e := range c.elems {
			c.buf = e.Append(c.buf)
			ends = append(ends, len(c.buf))
		}
	}

	// The values are sliced only now, because c.buf may have been reallocated while it grew.
	start := 0
	for _, end := range ends {
		c.values = append(c.values, c.buf[start:end:end])
		start = end
	}

	switch c.Type.Kind {
	case types.Tuple, types.UDT:
		return append(dst, types.EncodeFields(c.values)...)
	case types.Vector:
		return append(dst, types.EncodeVector(c.Type, c.values)...)
	case types.Set, types.Map:
		c.values = inOrder(c.Type.Elems[0], c.values, len(c.elems))
	}
	return append(dst, types.EncodeCollection(c.Type, c.values)...)
}

// inOrder sorts set elements or map entries as a node does, and drops duplicate keys. width is the number of values per
// entry.
func inOrder(t *types.Type, values [][]byte, width int) [][]byte {
	entries := make([][][]byte, 0, len(values)/width)
	for i := 0; i < len(values); i += width {
		entries = append(entries, values[i:i+width])
	}
	slices.SortStableFunc(entries, func(a, b [][]byte) int { return t.Compare(a[0], b[0]) })
	entries = slices.CompactFunc(entries, func(a, b [][]byte) bool { return t.Compare(a[0], b[0]) == 0 })
	out := make([][]byte, 0, len(entries)*width)
	for _, e := range entries {
		out = append(out, e...)
	}
	return out
}

// fold returns a new seed that combines seed with the value v of type t. Each key column is folded into the seed of the
// columns after it, so that the contents of a row can be regenerated from its key.
func fold(t *types.Type, v []byte, seed int64) int64 {
	switch t.Kind {
	case types.TinyInt:
		return seed*31 + int64(int8(v[0]))
	case types.SmallInt:
		return seed*31 + int64(int16(binary.BigEndian.Uint16(v)))
	case types.Int:
		return seed*31 + int64(int32(binary.BigEndian.Uint32(v)))
	case types.Date:
		return seed*31 + int64(int32(binary.BigEndian.Uint32(v)^1<<31))
	case types.BigInt, types.Counter, types.Time:
		return seed*31 + int64(binary.BigEndian.Uint64(v))
	case types.Decimal:
		return seed*31 + varInt(v[4:])
	case types.VarInt:
		return seed*31 + varInt(v)
	case types.Double:
		return seed*31 + toInt(math.Float64frombits(binary.BigEndian.Uint64(v)))
	case types.Float:
		return seed*31 + toInt(float64(math.Float32frombits(binary.BigEndian.Uint32(v))))
	case types.UUID, types.TimeUUID:
		return seed*31 + int64(binary.BigEndian.Uint64(v)^binary.BigEndian.Uint64(v[8:]))
	}
	for _, b := range v {
		seed = seed*31 + int64(int8(b))
	}
	return seed
}

func varInt(b []byte) int64 {
	n := int64(int8(b[0]))
	for _, d := range b[1:] {
		n = n<<8 | int64(d)
	}
	return n
}

var errNoKey = errors.New("the table has no partition key")
