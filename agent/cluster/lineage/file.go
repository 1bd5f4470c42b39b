package lineage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"helenus"
	"helenus/internal/field"
	"helenus/internal/vfs"
)

// envelope is the format of the file; see FORMAT.md. The size limit allows for peersMax marks.
var envelope = vfs.Envelope{Kind: "lineage", Version: 1, MaxBytes: 1 << 20}

// load reads the file. If it is missing or corrupt, the node starts a new history, which its peers
// accept: they cannot tell whether anything was lost, and one bad file must not stop a node.
func (l *Lineage) load() error {
	b, err := envelope.Read(l.opts.FS, l.opts.File)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil:
		err = l.decode(b)
	case !errors.Is(err, vfs.ErrCorrupt):
		return err
	}
	if err != nil {
		l.opts.Log.Warn("lineage file is corrupt; a rollback before this start cannot be detected",
			"file", l.opts.File, "error", err)
	}
	return nil
}

// decode changes l only if it succeeds.
func (l *Lineage) decode(b []byte) error {
	r := field.Read(b)
	self := helenus.HostID(r.ID())
	staleBy := helenus.HostID(r.ID())
	own := readHistory(&r)
	peers := map[helenus.HostID]*peer{}
	for r.Len() > 0 {
		host := r.ID()
		peers[host] = &peer{mark: readMark(&r), since: time.Now()}
	}
	if err := r.Done("cannot decode"); err != nil {
		return err
	}
	if self != l.opts.Self {
		return fmt.Errorf("it belongs to host %s", self)
	}
	l.staleBy = staleBy
	l.own = own
	l.peers = peers
	return nil
}

func (l *Lineage) encodeLocked(own history) []byte {
	b := appendHistory(slices.Concat(l.opts.Self[:], l.staleBy[:]), own)
	for _, host := range slices.SortedFunc(maps.Keys(l.peers), compareHosts) {
		b = appendMark(append(b, host[:]...), l.peers[host].mark)
	}
	return b
}

func compareHosts(a, b helenus.HostID) int { return bytes.Compare(a[:], b[:]) }

// save writes the file if it is out of date. If advance is not nil, save calls it with mu held to compute the node's
// next history. That history takes effect only once it is durable.
func (l *Lineage) save(advance func(history) history) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	return l.saveHolding(advance)
}

// saveHolding is like save, but the caller must hold l.saving.
func (l *Lineage) saveHolding(advance func(history) history) error {
	l.mu.Lock()
	own := l.own
	if advance != nil {
		own = advance(own)
	} else if !l.dirty {
		l.mu.Unlock()
		return nil
	}
	b := l.encodeLocked(own)
	l.dirty = false
	l.mu.Unlock()

	err := envelope.Write(l.opts.FS, l.opts.File, b)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.dirty = true
		return fmt.Errorf("lineage: %w", err)
	}
	l.own = own
	return nil
}
