package audit

import (
	"net/netip"
	"strings"
	"time"

	"helenus/internal/checked"
)

// summary bounds the rate at which records of one type are written, without losing count of them.
//
// Within a window, the first occurrence of each distinct event is written at once, and its repetitions are counted. If
// there are too many distinct events, the rest are counted for each party, and if there are too many parties, the rest
// are counted together. The counts are written when the window ends. A party is a role if it has authenticated, and an
// address otherwise. Each party gets only a share of the distinct events, so one noisy party cannot hide another.
// The events of a role that has used up its allowance are only counted.
type summary struct {
	to     *stream
	kind   Type
	limits summaryLimits

	mu      checked.Mutex
	timer   *time.Timer // ends the window; nil if none is open
	since   time.Time
	events  map[Record]*Record // from an event, without its time and port, to its count
	parties map[party]*partyCounts
	rest    [interfaceCount]*Record
	counts  []*Record // all counts of the window, in the order of their creation
	closed  bool
}

// summaryLimits apply to one type of record in one window.
type summaryLimits struct{ events, eventsPerParty, parties int }

var (
	// Successful logins need valid credentials, and a large application logs in from many hosts at once.
	loginLimits = summaryLimits{events: 4096, eventsPerParty: 512, parties: 4096}
	// These limits allow at most 183 lines per window for each type of refusal.
	refusalLimits = summaryLimits{events: 40, eventsPerParty: 5, parties: 100}
)

const summaryWindow = time.Minute

type party struct {
	via     Interface
	user    string
	address netip.Addr
}

type partyCounts struct {
	events int     // distinct events that were written
	rest   *Record // counts the party's other events; nil if there were none
}

func newSummary(to *stream, kind Type, limits summaryLimits) *summary {
	return &summary{to: to, kind: kind, limits: limits}
}

// partyOf returns the party that caused a record. One IPv6 host usually has a whole /64 network to choose from.
func partyOf(r *Record) party {
	if !r.unauthenticated() {
		return party{via: r.Interface, user: r.User}
	}
	a := r.Source.Addr().Unmap()
	if a.Is6() && !a.IsLoopback() {
		a = netip.PrefixFrom(a, 64).Masked().Addr()
	}
	return party{via: r.Interface, address: a}
}

func (s *summary) add(r *Record) {
	if s.admit(r) && r.Type == LoginError {
		s.to.log.opts.Log.Warn("login failed; further failures in this minute are only in the audit log",
			"interface", r.Interface.String(), "client", r.Source.Addr(), "role", r.User, "error", r.Error)
	}
}

// admit writes a record, or only counts it if it is a repetition or a limit has been reached. It reports whether the
// record has started a new summary window.
func (s *summary) admit(r *Record) (first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}

	if first = s.timer == nil; first {
		s.timer = time.AfterFunc(summaryWindow, s.endWindow)
		s.since = r.Time
		s.events, s.parties = map[Record]*Record{}, map[party]*partyCounts{}
	}

	event := eventOf(r)
	if count := s.events[event]; count != nil {
		count.Count++
		return first
	}

	who := partyOf(&event)
	p := s.parties[who]
	if p == nil && len(s.parties) < s.limits.parties {
		p = &partyCounts{}
		s.parties[who] = p
	}

	switch {
	case p == nil:
		s.countLocked(&s.rest[r.Interface], party{via: r.Interface})
	case p.events < s.limits.eventsPerParty && len(s.events) < s.limits.events &&
		!s.to.allowance.exhausted(r.role()):
		p.events++
		count := event
		s.events[event], s.counts = &count, append(s.counts, &count)
		s.to.add(r)
	default:
		s.countLocked(&p.rest, who)
	}
	return first
}

// eventOf returns the fields of a record that stay the same when the event is repeated. They are the key under which
// repetitions are counted. It copies the strings, because they may be parts of a large statement that must not stay in
// memory.
func eventOf(r *Record) Record {
	// Keep one byte more than the field's limit. The field is then still too long when the summary is written, and so
	// gets marked as truncated.
	keep := func(s string) string { return strings.Clone(s[:min(len(s), refusedBytesMax+1)]) }
	return Record{Type: r.Type, Interface: r.Interface, Source: netip.AddrPortFrom(r.Source.Addr(), 0),
		User: keep(r.User), Via: keep(r.Via), Keyspace: keep(r.Keyspace), Scope: keep(r.Scope),
		Operation: keep(r.Operation), Error: keep(r.Error)}
}

// countLocked increments the count in a summary record that identifies only the party, and not the event. It creates
// the record if *count is nil.
func (s *summary) countLocked(count **Record, who party) {
	if *count == nil {
		*count = &Record{Type: s.kind, Interface: who.via, User: who.user, Source: netip.AddrPortFrom(who.address, 0)}
		s.counts = append(s.counts, *count)
	}
	(*count).Count++
}

func (s *summary) endWindow() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endWindowLocked()
}

func (s *summary) endWindowLocked() {
	if s.timer == nil {
		return
	}
	s.timer.Stop()
	now := s.to.log.opts.Now()
	for _, r := range s.counts {
		if r.Count > 0 {
			r.Time, r.since = now, s.since
			s.to.add(r)
		}
	}
	s.timer = nil
	s.events = nil
	s.parties = nil
	s.counts = nil
	clear(s.rest[:])
}

func (s *summary) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endWindowLocked()
	s.closed = true
}
