// Package codec encodes the cluster's metadata, control messages and small files as CBOR (RFC 8949).
// Messages on the read and write paths use internal/field instead, which does not allocate.
//
// A struct is a map from the names of its exported fields to their values, so those names are part of
// the format; golden tests catch an accidental rename. To add a field to a type that has been released,
// tag it `cbor:",omitzero"`: values that do not use the field then keep their encoding.
//
// The encoding is deterministic. Go strings are byte strings, because tokens and CQL values need not be
// UTF-8. Nil and empty slices and maps stay distinct, but a pointer to a nil slice decodes as a nil pointer.
//
// Decoding is bounded, never panics and copies what it keeps. It checks only the encoding: the caller must
// validate the value, in which any pointer may be nil. See FORMAT.md.
package codec

import (
	"bytes"
	"errors"

	"github.com/fxamacker/cbor/v2"

	"helenus/internal/assert"
)

// Raw is an encoded value inside another one, to be decoded once its type is known.
type Raw = cbor.RawMessage

const (
	depthMax    = 1024    // the maximum nesting of arrays and maps
	elementsMax = 1 << 20 // the maximum length of one array or map
)

var encoder = func() cbor.UserBufferEncMode {
	o := cbor.CoreDetEncOptions()
	o.String = cbor.StringToByteString
	mode, err := o.UserBufferEncMode()
	assert.That(err == nil, "codec: %v", err)
	return mode
}()

var lenient, strict = newDecoder(cbor.ExtraDecErrorNone), newDecoder(cbor.ExtraDecErrorUnknownField)

func newDecoder(extra cbor.ExtraDecErrorCond) cbor.DecMode {
	mode, err := cbor.DecOptions{
		MaxNestedLevels:    depthMax,
		MaxArrayElements:   elementsMax,
		MaxMapPairs:        elementsMax,
		DupMapKey:          cbor.DupMapKeyEnforcedAPF,
		IndefLength:        cbor.IndefLengthForbidden,
		TagsMd:             cbor.TagsForbidden,
		FieldNameMatching:  cbor.FieldNameMatchingCaseSensitive,
		ByteStringToString: cbor.ByteStringToStringAllowed,
		ExtraReturnErrors:  extra,
	}.DecMode()
	assert.That(err == nil, "codec: %v", err)
	return mode
}

// Append appends the encoding of v to dst. It panics if the type of v cannot be encoded.
func Append(dst []byte, v any) []byte {
	buf := bytes.NewBuffer(dst)
	err := encoder.MarshalToBuffer(v, buf)
	assert.That(err == nil, "codec: encode %T: %v", v, err)
	return buf.Bytes()
}

// Decode replaces *v with the value in b. It ignores unknown fields and leaves missing ones zero, so nodes
// of different releases can exchange messages.
func Decode[T any](b []byte, v *T) error {
	*v = *new(T)
	return lenient.Unmarshal(b, v)
}

// DecodeExact is a strict version of Decode. It fails unless b is exactly what Append would write for the decoded
// value, so unknown and missing fields are errors. v must point to a zero value.
//
// Use it for replicated state, where a node that ignored an unknown field would compute a different result than the
// other nodes.
func DecodeExact(b []byte, v any) error {
	if err := strict.Unmarshal(b, v); err != nil {
		return err
	}
	if !bytes.Equal(Append(make([]byte, 0, len(b)), v), b) {
		return errors.New("cbor: a field is missing or not in its canonical form")
	}
	return nil
}

// Diagnose returns b in CBOR's diagnostic notation, for golden files and debugging.
func Diagnose(b []byte) (string, error) {
	mode, err := cbor.DiagOptions{ByteStringText: true, MaxNestedLevels: depthMax}.DiagMode()
	if err != nil {
		return "", err
	}
	return mode.Diagnose(b)
}
