package field

import (
	"errors"
	"testing"

	"helenus/internal/cql/types"
)

func TestReader(t *testing.T) {
	b := AppendBlock(types.AppendVInt(types.AppendUnsignedVInt([]byte{3, 0, 1, 0, 0, 0, 2}, 300), -5), []byte("block"))
	read := func(b []byte) ([6]any, error) {
		r := Read(b)
		return [6]any{r.Flags(3), r.Uint16(), r.Uint32(), r.UvintUpTo(300), r.Vint(), string(r.Block())}, r.Done("test")
	}
	if got, err := read(b); err != nil ||
		got != [6]any{byte(3), uint16(1), uint32(2), uint64(300), int64(-5), "block"} {
		t.Errorf("got %v, %v", got, err)
	}
	for n := range b {
		if _, err := read(b[:n]); !errors.Is(err, ErrShort) {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
	for name, bad := range map[string]func(*Reader){
		"unknown flag":    func(r *Reader) { r.Flags(1); r.Rest() },
		"over the limit":  func(r *Reader) { r.UvintUpTo(2); r.Rest() },
		"excessive count": func(r *Reader) { r.Count(100); r.Rest() },
		"trailing bytes":  func(r *Reader) { r.Byte() },
	} {
		r := Read(b)
		bad(&r)
		if r.Done("test") == nil {
			t.Errorf("%s was accepted", name)
		}
	}
}
