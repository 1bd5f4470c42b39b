package vfs_test

import (
	"bytes"
	"errors"
	"io/fs"
	"testing"

	"helenus/internal/vfs"
	"helenus/internal/vfs/vfstest"
)

func TestEnvelope(t *testing.T) {
	e, disk := vfs.Envelope{Kind: "sample", Version: 1, MaxBytes: 64}, vfstest.NewMem()
	if _, err := e.Read(disk, "/f"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("missing file: %v", err)
	}
	const body = "a\tb\n\x00\xff"
	if err := e.Write(disk, "/f", []byte(body)); err != nil {
		t.Fatal(err)
	}
	if got, err := e.Read(disk, "/f"); err != nil || string(got) != body {
		t.Errorf("got %q, %v", got, err)
	}
	for want, other := range map[error]vfs.Envelope{
		vfs.ErrCorrupt:  {Kind: "other", Version: 1, MaxBytes: 64},
		vfs.ErrVersion:  {Kind: "sample", Version: 2, MaxBytes: 64},
		vfs.ErrTooLarge: {Kind: "sample", Version: 1, MaxBytes: 8},
	} {
		if _, err := other.Read(disk, "/f"); !errors.Is(err, want) {
			t.Errorf("%+v: got %v, want %v", other, err, want)
		}
	}
	if got := string(e.Seal([]byte("17"))); got != "helenus sample 1\t17\td6f98dff\n" {
		t.Errorf("the format has changed: %q", got)
	}
}

func TestEnvelopeDetectsBitFlipsAndTruncation(t *testing.T) {
	e := vfs.Envelope{Kind: "sample", Version: 1}
	good := e.Seal([]byte("body"))
	for bit := range len(good) * 8 {
		flipped := bytes.Clone(good)
		flipped[bit/8] ^= 1 << (bit % 8)
		for _, file := range [][]byte{flipped, good[:bit/8]} {
			if _, err := e.Unseal(file); !errors.Is(err, vfs.ErrCorrupt) {
				t.Errorf("%q: %v", file, err)
			}
		}
	}
}
