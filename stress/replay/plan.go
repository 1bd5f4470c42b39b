package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"helenus"
	"helenus/stress/fql"
)

// Options say what a replay sends and shows. The zero value sends only reads, and shows no values.
type Options struct {
	Keyspace   string // for statements that were logged without one
	Writes     bool   // also send INSERT, UPDATE, DELETE and BATCH; see Guard
	ShowValues bool
}

// Plan is the result of reading a log.
type Plan struct {
	// Kinds are in the order of their first request.
	Kinds    []*Kind
	Requests int64 // to send; all pages of a read are one request
	Skipped  fql.Skipped

	opts       Options
	statements *statementCache
	spool      *spool
	kindOf     map[kindKey]int
	pace       pace
	traffic    trafficCounter
}

// Kind is the requests that differ only in their values.
type Kind struct {
	Name      string `json:"name"` // short and unique, such as "3:select shop.orders"
	Keyspace  string `json:"keyspace,omitempty"`
	Statement string `json:"statement"` // normalized
	Requests  int64  `json:"requests"`  // to send
	// SkippedWrites counts the requests that are not sent because they are writes.
	SkippedWrites int64 `json:"skipped_writes,omitempty"`

	index int
	// firstWrite has the statements of the first skipped write, which is at firstWriteAt.
	firstWrite   []*statement
	firstWriteAt fql.Position
}

type kindKey struct{ keyspace, statement string }

const (
	// kindsMax limits the kinds. All further requests belong to one more kind, whose key is the zero value.
	kindsMax     = 200
	kindBytesMax = 8 << 10
)

// Scan reads a log, and plans its replay. It contacts no node. The caller must close the Plan.
func Scan(ctx context.Context, log *fql.Log, opts Options) (_ *Plan, err error) {
	p := &Plan{opts: opts, kindOf: map[kindKey]int{}, pace: pace{step: firstStep}, statements: newStatementCache()}
	p.spool, err = newSpool(p.statements)
	if err != nil {
		return nil, err
	}
	if err := p.scan(ctx, log); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

func (p *Plan) scan(ctx context.Context, log *fql.Log) error {
	s := p.newStream(log)
	for r, err := range s.requests(ctx) {
		if err != nil {
			return fmt.Errorf("read the log: %w", err)
		}
		k := p.addKind(r)
		k.Requests++
		p.Requests++
		p.pace.add(r.Start)

		r.kind = k.index
		if err := p.spool.add(r); err != nil {
			return err
		}
	}
	p.Skipped = s.reader.Skipped
	return p.spool.flush()
}

// Close frees the temporary file of the requests.
func (p *Plan) Close() { _ = p.spool.file.Close() } // its content is no longer needed

// Duration returns how long the requests take at the recorded pace.
func (p *Plan) Duration() time.Duration { return time.Duration(len(p.pace.counts)) * p.pace.step }

func (p *Plan) countSkippedWrite(r *request) {
	k := p.addKind(r)
	k.SkippedWrites++
	if k.firstWrite != nil {
		return
	}
	k.firstWriteAt = r.Position
	for _, s := range r.statements {
		if !slices.ContainsFunc(k.firstWrite, func(seen *statement) bool { return seen.normalized == s.normalized }) {
			k.firstWrite = append(k.firstWrite, s)
		}
	}
}

// addKind returns the kind of a request, which it adds if necessary.
func (p *Plan) addKind(r *request) *Kind {
	key := r.kindKey()
	if i, ok := p.kindOf[key]; ok {
		return p.Kinds[i]
	}

	k := &Kind{index: len(p.Kinds), Keyspace: key.keyspace, Statement: key.statement}
	verb := r.statements[0].verb
	if r.IsBatch {
		verb = "batch"
	}
	k.Name = fmt.Sprintf("%d:%s %s", k.index+1, verb, r.statements[0].table)
	if k.index >= kindsMax {
		key = kindKey{}
		if i, ok := p.kindOf[key]; ok {
			return p.Kinds[i]
		}
		k = &Kind{index: k.index, Name: "other", Statement: fmt.Sprintf("(all but the first %d kinds)", kindsMax)}
	}
	p.kindOf[key] = k.index
	p.Kinds = append(p.Kinds, k)
	return k
}

// where identifies a request in a message.
func (p *Plan) where(r *request) string {
	text := r.Position.String()
	if !p.opts.ShowValues {
		return text
	}
	for _, s := range r.Statements {
		text += fmt.Sprintf(": %.1000s", s.Text)
		for _, v := range s.Values {
			switch {
			case v.Unset:
				text += ", unset"
			case v.Bytes == nil:
				text += ", null"
			default:
				text += fmt.Sprintf(", 0x%.100x", v.Bytes)
			}
		}
	}
	return text
}

// redact replaces the message of a node's error, which may quote values, by its code.
func (p *Plan) redact(err error) error {
	e, ok := errors.AsType[*helenus.Error](err)
	if !ok || p.opts.ShowValues {
		return err
	}
	return &helenus.Error{Code: e.Code, Message: fmt.Sprintf("error code 0x%04x", int32(e.Code))}
}
