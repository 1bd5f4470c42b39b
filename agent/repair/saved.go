package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"time"

	"helenus/internal/cql/schema"
	"helenus/internal/cql/types"
	"helenus/internal/field"
	"helenus/internal/pause"
	"helenus/internal/vfs"
	"helenus/store/repairhash"
)

// The hash cache is saved every savePeriod, and also saveDelay after new hashes were computed. For a large cache the
// delay is longer: saveDelayEach per entry. Hashes that were not saved before a crash are computed again.
const (
	savePeriod    = 10 * time.Minute
	saveDelay     = 15 * time.Second
	saveDelayEach = savePeriod / (2 * sumCacheMax)
)

// savedEnvelope needs a new version when the format or the output of row.Hasher changes. Its size limit allows for
// 2*sumCacheMax entries of a hundred bytes each.
var savedEnvelope = vfs.Envelope{Kind: "repair-hashes", Version: 1, MaxBytes: 64 << 20}

// KeepHashes saves the hash cache periodically until ctx is done, and once more at the end, so that a repair after a
// restart need not read unchanged data.
func (r *Repairs) KeepHashes(ctx context.Context) error {
	for more := true; more; {
		period := time.NewTimer(savePeriod)
		select {
		case <-ctx.Done():
		case <-period.C:
		case <-r.hashed:
			pause.For(ctx, max(saveDelay, saveDelayEach*time.Duration(r.sums.count())))
		}
		period.Stop()
		more = ctx.Err() == nil
		if err := r.saveHashes(); err != nil {
			r.opts.Log.Warn("cannot save repair hashes; the first repair after a restart will read all data",
				"file", r.opts.HashFile, "error", err)
		}
	}
	return nil
}

// saveHashes saves the cache entries whose data is entirely in SSTables. After a restart an entry is validated by
// checking that the table has the same SSTables, which is impossible for data that was still in a memtable.
func (r *Repairs) saveHashes() error {
	byTable := r.sums.byTable()
	if len(byTable) == 0 {
		return nil
	}
	var out []byte
	for _, id := range slices.SortedFunc(maps.Keys(byTable),
		func(a, b schema.TableID) int { return slices.Compare(a[:], b[:]) }) {
		content, section, count := r.opts.Store.ContentID(id), []byte(nil), 0
		for _, one := range byTable[id] {
			if r.opts.Store.IsFlushed(id, one.grids) && r.opts.Store.ChangeCount(id, one.grids) == one.changeCount {
				section = one.appendTo(section)
				count++
			}
		}
		if count == 0 || r.opts.Store.ContentID(id) != content {
			continue
		}
		out = binary.BigEndian.AppendUint64(append(out, id[:]...), content)
		out = append(types.AppendUnsignedVInt(out, uint64(count)), section...)
	}
	return savedEnvelope.Write(r.opts.FS, r.opts.HashFile, out)
}

func (one *cachedSum) appendTo(dst []byte) []byte {
	request := hashRequest{about: about{Table: one.table, Now: one.hashes.Now}, Grids: one.grids}
	dst = field.AppendBlock(field.AppendBlock(dst, request.AppendTo(nil)), one.response.AppendTo(nil))
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(one.hashes.Expires)),
		uint64(one.hashes.Deleted))
}

func (k *sumCache) count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.last) + len(k.older)
}

// byTable returns all entries, grouped by table.
func (k *sumCache) byTable() map[schema.TableID][]*cachedSum {
	k.mu.Lock()
	defer k.mu.Unlock()
	out := map[schema.TableID][]*cachedSum{}
	for key, one := range k.older {
		if k.last[key] == nil {
			out[one.table] = append(out[one.table], one)
		}
	}
	for _, one := range k.last {
		out[one.table] = append(out[one.table], one)
	}
	return out
}

// LoadHashes restores the saved entries of the tables whose SSTables are unchanged. It must be called before the first
// request.
func (r *Repairs) LoadHashes() {
	text, err := savedEnvelope.Read(r.opts.FS, r.opts.HashFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil {
		err = r.readHashes(text)
	}
	if err != nil {
		r.sums = sumCache{}
		r.opts.Log.Warn("cannot load repair hashes; the first repair will read all data", "file", r.opts.HashFile,
			"error", err)
	}
}

func (r *Repairs) readHashes(text []byte) error {
	in := field.Read(text)
	for in.Len() > 0 && in.OK() {
		id := schema.TableID(in.ID())
		same := in.Uint64() == r.opts.Store.ContentID(id)
		for n := in.Count(2); n > 0; n-- {
			one, err := readCachedSum(&in)
			if err != nil {
				return err
			}
			if same {
				r.sums.addLocked(sumCacheKey(&hashRequest{about: about{Table: one.table}, Grids: one.grids}), one)
			}
		}
	}
	return in.Done("repair: saved hashes")
}

// readCachedSum decodes what appendTo wrote. The entry's change count is zero, so it is valid until the first change in
// its ranges since the store was opened.
func readCachedSum(in *field.Reader) (*cachedSum, error) {
	var request hashRequest
	one := &cachedSum{response: &hashResponse{}}
	if err := request.Decode(in.Block()); err != nil {
		return nil, err
	}
	if err := one.response.Decode(in.Block()); err != nil {
		return nil, err
	}
	one.table, one.grids = request.Table, request.Grids
	one.hashes = &repairhash.Hashes{Expires: int64(in.Uint64()), Deleted: int64(in.Uint64()), Now: request.Now}
	return one, nil
}
