package repairhash

import (
	"encoding/binary"
	"encoding/hex"
	"hash/crc32"
	"reflect"
	"testing"

	"github.com/cockroachdb/datadriven"
)

func sampleHashes() *savedHashes {
	s := &savedHashes{span: span{1, 90}, definition: 3, now: 200, gcBefore: 50, files: []uint64{7},
		entries: []savedHash{{prefix: 5, sources: 2}, {prefix: 6, sources: 3, sum: 4, bytes: 40}},
		details: new(hashDetails)}
	s.details.set(&s.entries[0],
		&partitionHash{sum: 9, partitions: 1, bytes: 300, deleted: 100, large: []LargePartition{{Key: []byte("k")}}})
	return s
}

// TestGolden keeps the bytes of version 1; file.go describes them.
func TestGolden(t *testing.T) {
	datadriven.RunTest(t, "testdata/v1.txt", func(*testing.T, *datadriven.TestData) string {
		return hex.Dump(sampleHashes().encode(nil))
	})
}

// FuzzHashFile: no file makes the reader panic, and what it takes is written back the same.
func FuzzHashFile(f *testing.F) {
	text := sampleHashes().encode(nil)
	f.Add(text[:len(text)-4])
	f.Fuzz(func(t *testing.T, body []byte) {
		first, second := savedHashes{details: new(hashDetails)}, savedHashes{details: new(hashDetails)}
		if first.decode(binary.BigEndian.AppendUint32(body[:len(body):len(body)], crc32.ChecksumIEEE(body))) != nil {
			return
		}
		if err := second.decode(first.encode(nil)); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(first, second) {
			t.Errorf("%+v became %+v", first, second)
		}
	})
}
