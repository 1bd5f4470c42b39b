package vfs

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"
	"strconv"
)

// Envelope is the format of every small checksummed file that is written as a whole:
//
//	"helenus " kind " " version TAB body TAB checksum LF
//
// The checksum is the CRC-32C of everything before the last tab, as 8 hexadecimal digits. The body may
// be any bytes. The envelope itself is text, so a file with a text body stays readable for operators.
// See FORMAT.md.
type Envelope struct {
	Kind     string // what the file holds, so that a misplaced file is not misread
	Version  int    // of the body's format
	MaxBytes int64  // the largest file that Read accepts
}

var (
	// ErrCorrupt means that a file is truncated, has a wrong checksum or is of another kind.
	ErrCorrupt = errors.New("file is corrupt")
	// ErrVersion means that a file is intact but has a format version that this build cannot read.
	ErrVersion = errors.New("unsupported format version")
)

const trailerSize = len("\t01234567\n")

// Write replaces a file atomically and durably, like WriteFile.
func (e Envelope) Write(fsys FS, name string, body []byte) error {
	return WriteFile(fsys, name, e.Seal(body))
}

// Read returns the body of a file. Its error names the file and wraps ErrCorrupt, ErrVersion,
// ErrTooLarge or the error of the file system, such as fs.ErrNotExist.
func (e Envelope) Read(fsys FS, name string) ([]byte, error) {
	file, err := ReadFile(fsys, name, e.MaxBytes)
	if err != nil {
		return nil, err
	}
	body, err := e.Unseal(file)
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: name, Err: err}
	}
	return body, nil
}

// Seal returns the contents of a file with this body.
func (e Envelope) Seal(body []byte) []byte {
	return e.Finish(append(slices.Grow(e.Begin(nil), len(body)+trailerSize), body...))
}

// Begin starts building a file's contents, reusing buf. The caller appends the body and calls Finish. Unlike Seal, this
// does not copy the body.
func (e Envelope) Begin(buf []byte) []byte {
	return fmt.Appendf(buf[:0], "helenus %s %d\t", e.Kind, e.Version)
}

// Finish appends the checksum to a file that was started by Begin.
func (e Envelope) Finish(file []byte) []byte { return appendTrailer(file, file) }

func appendTrailer(dst, covered []byte) []byte {
	return fmt.Appendf(dst, "\t%08x\n", crc32.Checksum(covered, crc32.MakeTable(crc32.Castagnoli)))
}

// Unseal verifies the contents of a file and returns its body, which aliases file.
func (e Envelope) Unseal(file []byte) ([]byte, error) {
	end := len(file) - trailerSize
	if end < 0 || !bytes.Equal(file[end:], appendTrailer(nil, file[:end])) {
		return nil, fmt.Errorf("%w: checksum mismatch", ErrCorrupt)
	}
	header, body, hasBody := bytes.Cut(file[:end], []byte("\t"))
	version, ok := bytes.CutPrefix(header, []byte("helenus "+e.Kind+" "))
	switch {
	case !ok || !hasBody:
		return nil, fmt.Errorf("%w: not a %s file", ErrCorrupt, e.Kind)
	case string(version) != strconv.Itoa(e.Version):
		return nil, fmt.Errorf("%w %.10s: this build reads version %d", ErrVersion, version, e.Version)
	}
	return body[:len(body):len(body)], nil
}

// ReadInt reads a file whose body is one decimal number.
func (e Envelope) ReadInt(disk FS, name string) (int64, error) {
	text, err := e.Read(disk, name)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read %s: %w: %w", name, ErrCorrupt, err)
	}
	return n, nil
}
