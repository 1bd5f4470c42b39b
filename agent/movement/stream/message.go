package stream

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"helenus"
	"helenus/internal/codec"
	"helenus/internal/cql/schema"
	"helenus/internal/meta"
	"helenus/internal/token"
)

// codeGone is an internode error code: the session has ended, and the receiver must start again.
const codeGone helenus.ErrorCode = 0x20000

// codeCorrupt is an internode error code: an SSTable on the source is corrupt. The message is its name.
const codeCorrupt helenus.ErrorCode = 0x20001

// codeUnread is an internode error code: the source could not read a file.
const codeUnread helenus.ErrorCode = 0x20002

// codeLost is an internode error code: the source has lost data in the requested ranges.
const codeLost helenus.ErrorCode = 0x20003

// codeUnflushed is an internode error code: the source could not flush the table.
const codeUnflushed helenus.ErrorCode = 0x20005

// openRequest asks a source for its data of a table in some ranges.
type openRequest struct {
	Epoch     meta.Epoch
	Table     schema.TableID
	Ranges    []token.Range
	Operation Operation
	Session   uint64 `cbor:",omitzero"` // see Copy.Session
	// UnitBytes, if not 0, asks for only one unit from the start of the ranges; see store.ExportUnit.
	UnitBytes int64 `cbor:",omitzero"`
	// Later are the ranges of this copy that are not ready to be streamed. They only count towards RestBytes.
	Later []token.Range `cbor:",omitzero"`
	// Flushed is set if the source has flushed the table for an earlier unit of these Ranges.
	Flushed bool `cbor:",omitzero"`
	// DoneBytes and Elapsed are the size and duration of the earlier units, so that the source can show the progress
	// of the whole copy.
	DoneBytes int64         `cbor:",omitzero"`
	Elapsed   time.Duration `cbor:",omitzero"`
}

// AppendTo implements wire.Message.
func (r *openRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *openRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if slices.ContainsFunc(slices.Concat(r.Ranges, r.Later), token.Range.TrulyWraps) {
		return errors.New("stream: open request has a range that wraps around the ring")
	}
	return nil
}

// file describes a file of a session. Files with the same ID have the same content.
type file struct {
	ID   string
	Size int64
	// StoredBytes is about the space that the file takes once it is received. Release 0.6.0 does not send it.
	StoredBytes int64 `cbor:",omitzero"`
}

func (f file) diskBytes() int64 { return cmp.Or(f.StoredBytes, f.Size) }

// openResponse identifies a new session and lists its files.
type openResponse struct {
	Session uint64
	Files   []file
	// Through and RestBytes are the fields of transfer.Export.
	Through   token.Token `cbor:",omitzero"`
	RestBytes int64       `cbor:",omitzero"`
	// Published is store.Incoming.Published.
	Published bool `cbor:",omitzero"`
}

// AppendTo implements wire.Message.
func (r *openResponse) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *openResponse) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	isNegative := func(f file) bool { return f.Size < 0 || f.StoredBytes < 0 }
	if r.RestBytes < 0 || slices.ContainsFunc(r.Files, isNegative) {
		return errors.New("stream: open response has a negative size")
	}
	return nil
}

// readRequest asks for a part of a file. The response is a wire.Block.
type readRequest struct {
	Session, File, Offset, Length uint64
}

// AppendTo implements wire.Message.
func (r *readRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *readRequest) Decode(b []byte) error {
	if err := codec.Decode(b, r); err != nil {
		return err
	}
	if r.File > 1<<31 || r.Offset > 1<<62 || r.Length > 1<<31 {
		return errors.New("stream: read request is out of bounds")
	}
	return nil
}

// closeRequest ends a session.
type closeRequest struct{ Session uint64 }

// AppendTo implements wire.Message.
func (r *closeRequest) AppendTo(dst []byte) []byte { return codec.Append(dst, r) }

// Decode implements wire.Message.
func (r *closeRequest) Decode(b []byte) error { return codec.Decode(b, r) }
