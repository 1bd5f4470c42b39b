package liveconfig

import (
	"fmt"
	"strings"
	"testing"

	"helenus/agent/config"
	"helenus/internal/bytesize"
)

// Settings that leave too little memory for requests are rejected at startup.
func TestMemoryMustFit(t *testing.T) {
	for _, tt := range []struct {
		settings map[string]string
		want     string
	}{
		{nil, ""},
		{map[string]string{"memory_limit": "64MiB"}, ""},
		{map[string]string{"memory_limit": "1GiB", "row_cache_size": "384MiB"}, ""},
		{map[string]string{"memory_limit": "1GiB", "row_cache_size": "385MiB"},
			"less than an eighth of memory_limit (1GiB) is left"},
		{map[string]string{"memtable_heap_space": "2GiB"}, "memtable_heap_space takes twice 2GiB"},
	} {
		loaded, err := config.Load(config.Sources{Flags: tt.settings})
		if err != nil {
			t.Fatal(err)
		}
		err = CheckMemory(loaded.Config, 8<<30)
		if (err == nil) != (tt.want == "") || (err != nil && !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%v: %v, want %q", tt.settings, err, tt.want)
		}
	}
}

// TestConnectionsAreCappedByOpenFileLimit: clients get no more than half of the descriptors.
func TestConnectionsAreCappedByOpenFileLimit(t *testing.T) {
	for _, tt := range []struct{ wanted, files, want int }{{100, 1024, 100}, {5000, 1024, 512}, {0, 1024, 512},
		{5000, 0, 5000}, {0, 0, 0}} {
		if got := limitConnections(config.Config{ConnectionsMax: tt.wanted}, tt.files).ConnectionsMax; got != tt.want {
			t.Errorf("%d wanted of %d files: %d, want %d", tt.wanted, tt.files, got, tt.want)
		}
	}
}

func TestDefaultsGrowWithTheMachine(t *testing.T) {
	const gib, tib = 1 << 30, 1 << 40
	large := Machine{Cores: 96, MemoryBytes: 768 * gib, LogDiskBytes: 20 * tib}
	for _, tt := range []struct {
		machine  Machine
		settings map[string]string
		want     string // commit log, compactors, readers, streams, and compaction with 0 and 7 waiting
	}{
		{Machine{}, nil, "512MiB 2 32 0B 64MiB 512MiB"},
		{Machine{Cores: 2, MemoryBytes: 4 * gib, LogDiskBytes: 100 * gib}, nil, "512MiB 2 32 0B 64MiB 512MiB"},
		{Machine{Cores: 32, MemoryBytes: 128 * gib, LogDiskBytes: 2 * tib}, nil, "8GiB 8 128 0B 128MiB 1GiB"},
		{Machine{Cores: 32, MemoryBytes: 128 * gib, LogDiskBytes: 16 * gib}, nil, "2GiB 8 128 0B 128MiB 1GiB"},
		{large, nil, "8GiB 16 256 0B 384MiB 3GiB"},
		{large, map[string]string{"memory_limit": "1GiB"}, "512MiB 2 64 0B 384MiB 3GiB"},
		{large, map[string]string{"commitlog_total_space": "64MiB", "concurrent_compactors": "1",
			"concurrent_reads": "3", "stream_throughput_outbound": "5MiB/s", "compaction_throughput": "7MiB/s"},
			"64MiB 1 3 5MiB 7MiB 7MiB"},
		{large, map[string]string{"stream_throughput_outbound": "0MiB/s", "compaction_throughput": "0MiB/s"},
			"8GiB 16 256 0B 0B 0B"},
	} {
		loaded, err := config.Load(config.Sources{Flags: tt.settings})
		if err != nil {
			t.Fatal(err)
		}
		c := Resolve(loaded.Config, tt.machine)
		s := New(Options{Config: c, Machine: tt.machine})
		idle := s.Compaction.BytesPerSec()
		s.PaceCompaction(7)
		got := fmt.Sprintf("%s %d %d %s %s %s", bytesize.Exact(c.CommitLogTotalBytes), c.ConcurrentCompactors,
			c.ConcurrentReads, bytesize.Exact(s.Streaming.BytesPerSec()), bytesize.Exact(idle),
			bytesize.Exact(s.Compaction.BytesPerSec()))
		if got != tt.want {
			t.Errorf("%+v, %v: got %s, want %s", tt.machine, tt.settings, got, tt.want)
		}
	}
}
