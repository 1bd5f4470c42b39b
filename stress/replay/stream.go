package replay

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"io"
	"iter"
	"slices"
	"strings"

	"helenus"
	"helenus/internal/cql/proto"
	"helenus/internal/cql/types"
	"helenus/stress/fql"
)

// request is a record that may be sent.
type request struct {
	fql.Record
	statements []*statement // parallel to Record.Statements
	keyspace   string       // the default keyspace, if a statement needs one
	kind       int          // the index in Plan.Kinds
	pages      int          // how many pages the client fetched
	identity   uint64       // a hash of the text and the values of a paged read
	covers     int64        // 1, and the reads before it that the Share of a Selection has left out
}

func (r *request) isRead() bool { return !r.IsBatch && r.statements[0].read != nil }

// kindKey returns what the requests of a kind share.
func (r *request) kindKey() kindKey {
	if !r.IsBatch {
		return kindKey{r.keyspace, r.statements[0].normalized}
	}
	var texts []string
	for _, s := range r.statements {
		texts = append(texts, s.normalized)
	}
	slices.Sort(texts)
	text := "BATCH " + strings.Join(slices.Compact(texts), "; ")
	return kindKey{r.keyspace, strings.ToValidUTF8(text[:min(len(text), kindBytesMax)], "")}
}

// withoutPaxos returns the quorum that matches a serial level. A serial read writes Paxos state, and can make the
// application's lightweight transactions time out.
func withoutPaxos(level helenus.Consistency) helenus.Consistency {
	switch level {
	case helenus.Serial:
		return helenus.Quorum
	case helenus.LocalSerial:
		return helenus.LocalQuorum
	}
	return level
}

// restoreUnset makes empty values unset where Cassandra has most likely logged an unset one, and returns their number.
// Sent as it is, such a value would overwrite a cell, or fail for a collection.
func (r *request) restoreUnset() (count int64) {
	if !r.EmptyMayBeUnset {
		return 0
	}
	for i, s := range r.statements {
		for _, marker := range s.optional {
			v := &r.Statements[i].Values[marker]
			if v.Bytes != nil && len(v.Bytes) == 0 && s.cannotBeEmpty(marker) {
				*v = proto.Value{Unset: true}
				count++
			}
		}
	}
	return count
}

// cannotBeEmpty reports whether an application is unlikely to bind an empty value to an optional marker.
func (s *statement) cannotBeEmpty(marker int) bool {
	if s.read != nil {
		return true // a limit
	}
	if s.prepared == nil || marker >= len(s.prepared.Params) || slices.Contains(s.prepared.KeyIndexes, marker) {
		return false
	}
	kind := s.prepared.Params[marker].Type.Kind
	return kind != types.Text && kind != types.ASCII && kind != types.Blob
}

// A stream holds back this much, to find the later pages of a read.
const (
	heldMax      = 1 << 14
	heldBytesMax = 16 << 20
)

// stream reads a log, and counts the traffic and the skipped writes in the plan.
type stream struct {
	plan   *Plan
	reader *fql.Reader

	held      []*request
	heldBytes int
	paged     map[uint64]*request // the latest held read with each identity
	seed      maphash.Seed
}

func (p *Plan) newStream(log *fql.Log) *stream {
	return &stream{plan: p, reader: log.NewReader(), paged: map[uint64]*request{}, seed: maphash.MakeSeed()}
}

// requests returns the requests to send, and ends after an error. It can be used once.
func (s *stream) requests(ctx context.Context) iter.Seq2[*request, error] {
	return func(yield func(*request, error) bool) {
		defer s.reader.Close()
		for {
			record, err := s.reader.Next()
			atEnd := errors.Is(err, io.EOF)
			if atEnd {
				err = nil
			}
			if err = cmp.Or(err, ctx.Err()); err != nil {
				yield(nil, err)
				return
			}

			if !atEnd {
				s.admit(record)
			}
			for s.isFull() || (atEnd && len(s.held) > 0) {
				if !yield(s.release(), nil) {
					return
				}
			}
			if atEnd {
				return
			}
		}
	}
}

func (s *stream) isFull() bool { return len(s.held) > heldMax || s.heldBytes > heldBytesMax }

func (s *stream) admit(record *fql.Record) {
	r, why := s.classify(record)
	if why == "" && r.isRead() && r.PageSize > 0 {
		why = s.joinPages(r)
	}
	if why == skipWrite {
		s.plan.countSkippedWrite(r)
		s.plan.traffic.add(r)
	}
	if why != "" {
		s.reader.Skipped.Add(why, record.Position, 1)
		return
	}
	if r.pages == 0 {
		return
	}

	s.plan.traffic.add(r)
	s.held = append(s.held, r)
	s.heldBytes += r.SizeBytes()
}

// classify returns the request, or why it must not be sent. With skipWrite it returns both.
func (s *stream) classify(record *fql.Record) (*request, fql.Reason) {
	if len(record.Statements) == 0 {
		return nil, skipType
	}
	r := &request{Record: *record, pages: 1}
	for _, logged := range record.Statements {
		st := s.plan.statements.get(logged.Text, cmp.Or(logged.Keyspace, s.plan.opts.Keyspace))
		r.keyspace = cmp.Or(r.keyspace, st.keyspace)
		switch {
		case st.skip != "":
			return nil, st.skip
		case st.markers != len(logged.Values):
			return nil, fql.Incomplete
		case st.keyspace != "" && st.keyspace != r.keyspace:
			return nil, skipMixedKeyspaces // a request has one, so a statement would go to the wrong table
		}
		r.statements = append(r.statements, st)
	}
	if !r.isRead() && !s.plan.opts.Writes {
		return r, skipWrite
	}
	return r, ""
}

// joinPages moves a later page to the read that it continues. The recorded paging state is of no use, because only the
// product that made it can decode it.
func (s *stream) joinPages(r *request) fql.Reason {
	var h maphash.Hash
	h.SetSeed(s.seed)
	maphash.WriteComparable(&h, [2]string{r.keyspace, r.Statements[0].Text})
	for _, v := range r.Statements[0].Values {
		maphash.WriteComparable(&h, len(v.Bytes))
		_, _ = h.Write(v.Bytes) // never fails
	}
	r.identity = h.Sum64()
	if !r.IsLaterPage {
		s.paged[r.identity] = r
		return ""
	}

	first := s.paged[r.identity]
	if first == nil {
		return skipLaterPage
	}
	first.pages++
	r.pages = 0
	return ""
}

func (s *stream) release() *request {
	r := s.held[0]
	s.held[0] = nil
	s.held = s.held[1:]
	s.heldBytes -= r.SizeBytes()
	if s.paged[r.identity] == r {
		delete(s.paged, r.identity)
	}
	return r
}
