package sim

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"helenus"
	"helenus/internal/adminapi/report"
	"helenus/internal/doctor"
)

// The rule: if more than 1% of a client's requests, and at least 20, fail in a minute, the doctor has a finding within
// two minutes. The finding clears afterwards.
const (
	sufferingWindow  = time.Minute
	sufferingMin     = 20
	sufferingPercent = 1
	noticedWithin    = 2 * time.Minute
)

// witness keeps the clients' own record of their requests, and checks the doctor against it.
type witness struct {
	*trial

	mu        sync.Mutex // guards the fields below
	responses []witnessed
	asking    bool // an actor is waiting for the finding
	episodes  int  // in which the doctor had to have a finding, and had one
}

// witnessed is a response that a client has received.
type witnessed struct {
	at     time.Duration
	from   *incarnation
	failed bool
}

// note records the result of a request. An error that the node has not sent is a fault between the client and its node.
func (w *witness) note(n *Node, err error) {
	if _, isResponse := errors.AsType[*helenus.Error](err); err != nil && !isResponse {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.Elapsed()
	w.responses = slices.DeleteFunc(w.responses, func(r witnessed) bool { return r.at < now-sufferingWindow })
	w.responses = append(w.responses, witnessed{at: now, from: n.life, failed: err != nil})
}

// sufferersLocked returns the coordinator of each failed request of the last minute, if they are enough for the rule.
func (w *witness) sufferersLocked() (from []*incarnation) {
	for _, r := range w.responses {
		if r.failed && r.at >= w.Elapsed()-sufferingWindow {
			from = append(from, r.from)
		}
	}
	from = stillRunning(from)
	if len(from) < sufferingMin || 100*len(from) <= sufferingPercent*len(w.responses) {
		return nil
	}
	return from
}

// stillRunning leaves out the processes that have ended, and with them their counters.
func stillRunning(lives []*incarnation) []*incarnation {
	return slices.DeleteFunc(lives, func(l *incarnation) bool { return l.dead.Load() || l.stopped() })
}

// watch applies the rule every few seconds, until the load ends.
func (w *witness) watch() {
	w.At(10*time.Second, "witness", func() {
		if w.over.Load() {
			return
		}
		w.watch()

		w.mu.Lock()
		defer w.mu.Unlock()
		if from := w.sufferersLocked(); from != nil && !w.asking {
			w.asking = true
			w.responses = nil
			w.Go("operator on call at "+w.Elapsed().String(), func(a *Actor) { w.awaitFinding(a, from) })
		}
	})
}

// awaitFinding runs the doctor on random nodes until it reports the failures, or a node that it cannot ask about them.
func (w *witness) awaitFinding(a *Actor, from []*incarnation) {
	isNoticed := false
	a.Pause = 5 * time.Second
	for end := w.Elapsed() + noticedWithin - sufferingWindow; !isNoticed && w.Elapsed() < end; {
		a.Turn()
		isNoticed = w.hasFinding(pick(a.Rand, w.nodes...))
	}
	if !isNoticed && len(stillRunning(from)) >= sufferingMin {
		w.Errorf("%d requests have failed in a minute, and the doctor has not reported that", len(from))
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	w.asking = false
	if isNoticed {
		w.episodes++
	}
}

func (w *witness) hasFinding(n *Node) bool {
	if !n.Up() {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	text, err := n.Operate(ctx, "/doctor", "")

	var d report.Diagnosis
	if err != nil || json.Unmarshal([]byte(text), &d) != nil {
		return false
	}
	isUnavailable := func(f report.Finding) bool { return f.Rule == doctor.UnavailableRule }
	return requestFindings(d) != "" || slices.ContainsFunc(d.Findings, isUnavailable)
}

// checkCleared is called after the faults and the load have ended.
func (w *witness) checkCleared() {
	w.mu.Lock()
	episodes := w.episodes
	w.mu.Unlock()
	if episodes == 0 || w.t.Failed() {
		return
	}

	w.t.Logf("the doctor has noticed %d episodes of failing requests", episodes)
	w.RunFor(noticedWithin)
	w.wantsRequestFinding("")
}
