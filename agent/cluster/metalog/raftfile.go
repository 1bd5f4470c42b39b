package metalog

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"helenus/internal/codec"
	"helenus/internal/meta"
	"helenus/internal/vfs"
)

// raftFile is the durable state of one raft group: term and vote, the snapshot position, and the entries after it. See
// FORMAT.md.
type raftFile struct {
	log    *Log
	name   string
	group  meta.GroupID
	file   vfs.File
	frames uint64
	bytes  int
}

const (
	// The prefix ends in a dot. With a hyphen before the group's hex id, the name would look like a table's directory.
	raftPrefix      = "raft."
	raftMagic       = "HELR"
	raftVersion     = 1
	raftHeaderSize  = 4 + 4 + 16
	raftBytesMax    = 4 << 20 // the file is compacted at this size
	raftEntriesMax  = 512     // the file is also compacted at this many applied entries
	raftEntriesKept = 256
)

// raftRecord is one write to the file. Each part is optional.
type raftRecord struct {
	Hard    *raftpb.HardState
	Base    *raftpb.Snapshot
	Entries []*raftpb.Entry
}

func raftHeader(group meta.GroupID) []byte {
	return append(binary.BigEndian.AppendUint32([]byte(raftMagic), raftVersion), group[:]...)
}

// pointOf returns the position in the metadata log that a raft snapshot stands for. A raft snapshot holds nothing else:
// a voter that is behind pulls the State like any other node.
func pointOf(s *raftpb.Snapshot) point { return readPoint(s.GetData()) }

func newRaftSnapshot(index, term uint64, at point) *raftpb.Snapshot {
	return &raftpb.Snapshot{Data: at.appendTo(nil), Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term}}
}

func (r *raftRecord) append(dst []byte) []byte { return codec.Append(dst, r) }

func (r *raftRecord) decode(b []byte) error {
	if err := codec.DecodeExact(b, r); err != nil {
		return err
	}
	return validateRaft(r.Base, r.Entries)
}

func raftName(group meta.GroupID) string { return raftPrefix + hex.EncodeToString(group[:]) }

// openRaft opens or creates a group's file. A new file starts with the same empty snapshot at index 1 and term 1 on
// every voter, so the group needs no bootstrap step.
func (l *Log) openRaft(group meta.GroupID) (*raftFile, *raft.MemoryStorage, error) {
	f := &raftFile{log: l, name: raftName(group), group: group}
	all := raftRecord{Base: newRaftSnapshot(1 /* index */, 1 /* term */, point{})}
	b, err := vfs.ReadFile(l.fs, l.path(f.name), logSizeMax)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if err := f.rewrite(&all); err != nil {
			return nil, nil, err
		}
		return f, memoryOf(&all, len(l.State().Voters)), nil
	case err != nil:
		return nil, nil, fmt.Errorf("cluster: %w", err)
	}
	torn, err := f.replay(b, &all)
	if err != nil {
		return nil, nil, err
	}
	if torn {
		if err := f.rewrite(&all); err != nil {
			return nil, nil, err
		}
	} else if err := f.reopen(); err != nil {
		return nil, nil, fmt.Errorf("cluster: %w", err)
	}
	return f, memoryOf(&all, len(l.State().Voters)), nil
}

// reopen opens the existing file for appending.
func (f *raftFile) reopen() error {
	file, err := f.log.fs.OpenReadWrite(f.log.path(f.name))
	if err != nil {
		return err
	}

	// A crashed process may have left records only in the page cache.
	if err := file.Sync(); err != nil {
		_ = file.Close() // the failed sync is the error to report
		return err
	}
	f.file = file
	return nil
}

// replay merges the records of a file.
func (f *raftFile) replay(b []byte, all *raftRecord) (torn bool, err error) {
	if !bytes.Equal(b[:min(len(b), raftHeaderSize)], raftHeader(f.group)) {
		return false, f.log.corrupt(f.name, 0 /* offset */, "not a raft log of version %d for this set of voters",
			raftVersion)
	}

	f.bytes = len(b)
	for at := raftHeaderSize; at < len(b); {
		fr, size, parseErr := parseFrame(b[at:])
		if parseErr != nil {
			// The first frame is written atomically with the file, so it cannot be torn.
			if f.frames > 0 && isTorn(b, at, size) {
				return true, nil
			}
			return false, f.log.corrupt(f.name, at, "%s", parseErr)
		}

		var r raftRecord
		if err := r.decode(fr.body); err != nil {
			return false, f.log.corrupt(f.name, at, "%v", err)
		}
		if fr.number != f.frames+1 {
			return false, f.log.corrupt(f.name, at, "record %d follows record %d", fr.number, f.frames)
		}
		if err := all.merge(&r); err != nil {
			return false, f.log.corrupt(f.name, at, "%v", err)
		}
		f.frames++
		at += size
	}

	if f.frames == 0 {
		return false, f.log.corrupt(f.name, raftHeaderSize, "truncated")
	}
	return false, nil
}

// merge applies a later record, next, to r. The entries of next replace all entries of r at the same or a higher index.
func (r *raftRecord) merge(next *raftRecord) error {
	if next.Hard != nil {
		r.Hard = next.Hard
	}
	if next.Base != nil {
		r.Base, r.Entries = next.Base, nil
	}
	if len(next.Entries) == 0 {
		return nil
	}
	keep := int64(next.Entries[0].GetIndex()) - int64(r.Base.GetMetadata().GetIndex()) - 1
	if keep < 0 || keep > int64(len(r.Entries)) {
		return fmt.Errorf("raft entry %d does not follow entry %d", next.Entries[0].GetIndex(),
			r.Base.GetMetadata().GetIndex()+uint64(len(r.Entries)))
	}
	r.Entries = append(r.Entries[:keep:keep], next.Entries...)
	return nil
}

// memoryOf loads a record into the storage that raft reads.
func memoryOf(r *raftRecord, voters int) *raft.MemoryStorage {
	mem := raft.NewMemoryStorage()
	conf := &raftpb.ConfState{}
	for id := range uint64(voters) {
		conf.Voters = append(conf.Voters, id+1)
	}
	base := newRaftSnapshot(r.Base.GetMetadata().GetIndex(), r.Base.GetMetadata().GetTerm(), pointOf(r.Base))
	base.Metadata.ConfState = conf
	_ = mem.ApplySnapshot(base) // cannot be out of date: the storage is empty
	_ = mem.Append(r.Entries)   // always nil
	// The commit index is saved only along with other changes, so the stored one may be below the snapshot's index.
	// Clamp it to the range that raft expects.
	first := r.Base.GetMetadata().GetIndex()
	term := max(r.Hard.GetTerm(), r.Base.GetMetadata().GetTerm())
	vote := r.Hard.GetVote()
	commit := min(max(r.Hard.GetCommit(), first), first+uint64(len(r.Entries)))
	hard := &raftpb.HardState{Term: &term, Vote: &vote, Commit: &commit}
	_ = mem.SetHardState(hard) // always nil
	return mem
}

// save makes a record durable.
func (f *raftFile) save(r *raftRecord) error {
	b := appendFrame(nil, f.frames+1, r.append(nil))
	if err := writeAndSync(f.file, b); err != nil {
		return fmt.Errorf("cluster: %s: %w", f.log.path(f.name), err)
	}
	f.frames++
	f.bytes += len(b)
	return nil
}

// rewrite atomically replaces the file by one that holds only r.
func (f *raftFile) rewrite(r *raftRecord) error {
	b := appendFrame(raftHeader(f.group), 1 /* number */, r.append(nil))
	if err := vfs.WriteFile(f.log.fs, f.log.path(f.name), b); err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	f.close()
	file, err := f.log.fs.OpenReadWrite(f.log.path(f.name))
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}

	f.file = file
	f.frames = 1
	f.bytes = len(b)
	return nil
}

func (f *raftFile) close() {
	if f.file != nil {
		f.file.Close()
		f.file = nil
	}
}

// dropRaft removes the files of all groups except keep.
func (l *Log) dropRaft(keep meta.GroupID) error {
	names, err := l.fs.List(l.cfg.Dir)
	if err != nil {
		return fmt.Errorf("cluster: %w", err)
	}
	names = slices.DeleteFunc(names, func(n string) bool {
		return !strings.HasPrefix(n, raftPrefix) || n == raftName(keep)
	})
	for _, n := range names {
		if err := l.fs.Remove(l.path(n)); err != nil {
			return fmt.Errorf("cluster: %w", err)
		}
	}
	return nil
}
