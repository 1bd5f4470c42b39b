package fql

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"math"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/cql/proto"
)

// helenusFile decodes a file of Helenus. The buffer of in is larger than any line that a node writes.
type helenusFile struct {
	in      *bufio.Reader
	at      Position
	skipped Skipped
}

func (f *helenusFile) next() (*entry, error) {
	for {
		at := f.at
		line, err := f.in.ReadSlice('\n')
		f.at.Offset += int64(len(line))
		isTooLong := errors.Is(err, bufio.ErrBufferFull)
		for errors.Is(err, bufio.ErrBufferFull) {
			line, err = f.in.ReadSlice('\n')
			f.at.Offset += int64(len(line))
		}
		if errors.Is(err, io.EOF) && f.at.Offset > at.Offset {
			f.skipped.Add(Unfinished, at, 1)
		}
		if err != nil {
			return nil, err
		}

		var q report.LoggedQuery
		switch {
		case isTooLong || json.Unmarshal(line, &q) != nil || q.Type == "":
			f.skipped.Add(Corrupt, at, 1)
		case q.Type == "RECORDS_DROPPED":
			f.skipped.Add(Dropped, at, int64(min(max(q.Count, 1), math.MaxInt32)))
		case q.Type == "QUERY": // later releases may add types
			e := decodeHelenus(&q)
			e.Position = at
			return e, nil
		}
	}
}

// decodeHelenus also returns an entry for a line that cannot be replayed, so that the rest of its batch is skipped too.
func decodeHelenus(q *report.LoggedQuery) *entry {
	e := &entry{batch: q.Batch, Record: Record{
		Start:       q.Started,
		IsBatch:     q.Batch != "",
		PageSize:    int32(min(max(q.PageSize, 0), math.MaxInt32)),
		IsLaterPage: q.Page,
	}}
	values, err := decodeBound(q.Bound)
	e.Statements = []Statement{{Keyspace: q.Keyspace, Text: q.Query, Values: values}}

	switch {
	case err != nil || !isPlausible(q.Started) || !e.setOptions(q):
		e.skip = Corrupt
	case q.Redacted:
		e.skip = Redacted
	case q.Truncated || len(q.Bound) != len(q.Values):
		e.skip = Incomplete
	case q.Error != "":
		e.skip = Failed
	}
	return e
}

// setOptions sets the consistency levels and the batch type, and reports whether they are valid.
func (e *entry) setOptions(q *report.LoggedQuery) bool {
	var err error
	e.Consistency, err = helenus.ParseConsistency(q.Consistency)
	if err != nil {
		return false
	}
	if serial, err := helenus.ParseConsistency(q.Serial); err == nil && serial.IsSerial() {
		e.Serial = serial
	}
	var known bool
	e.BatchType, known = parseBatchType(q.BatchKind)
	return known || !e.IsBatch
}

func decodeBound(bound []*string) ([]proto.Value, error) {
	values := make([]proto.Value, len(bound))
	for i, text := range bound {
		switch {
		case text == nil:
		case *text == "unset":
			values[i].Unset = true
		default:
			b, err := base64.StdEncoding.DecodeString(*text)
			if err != nil {
				return nil, err
			}
			values[i].Bytes = b
		}
	}
	return values, nil
}
