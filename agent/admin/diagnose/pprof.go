package diagnose

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/pprof"
	"runtime"
	"strings"
	"sync/atomic"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/bytesize"
)

const (
	// profileBytesMax lets a profile fit in a message between nodes. A typical one has less than 100 KiB.
	profileBytesMax = 8 << 20
	// While their profiles run, one in mutexFraction contended unlocks is sampled, and one blocking event for every
	// blockNanos spent blocked.
	mutexFraction = 10
	blockNanos    = 100_000
)

// profiler profiles the process. Mutex and block sampling slow requests down, so they are on only during a profile.
type profiler struct {
	cpu, mutex, block atomic.Bool // a profile of this kind is running
}

// profile calls the handlers of net/http/pprof, because only they can subtract the samples of earlier mutex and block
// profiles. The package also registers them in http.DefaultServeMux, which no listener of a node serves.
func (p *profiler) profile(ctx context.Context, r report.PprofRequest) (report.Pprof, error) {
	switch r.Kind {
	case "heap":
		return call(ctx, pprof.Handler("heap"), "gc=1") // without a collection, the numbers may be minutes old
	case "goroutine":
		return call(ctx, pprof.Handler("goroutine"), "")
	}

	running := map[string]*atomic.Bool{"cpu": &p.cpu, "mutex": &p.mutex, "block": &p.block}[r.Kind]
	switch {
	case running == nil:
		return report.Pprof{}, report.Errorf(report.Invalid, "unknown profile %q; use one of: %s", r.Kind,
			strings.Join(operation.PprofKinds(), ", "))
	case r.Seconds < 1 || r.Seconds > operation.PprofSecondsMax:
		return report.Pprof{}, report.Errorf(report.Invalid, "a %s profile must last from 1 to %d seconds, got %d",
			r.Kind, operation.PprofSecondsMax, r.Seconds)
	case !running.CompareAndSwap(false, true):
		return report.Pprof{}, report.Errorf(report.Conflict,
			"another %s profile is running on this node; wait until it ends", r.Kind)
	}
	defer running.Store(false)

	handler := pprof.Handler(r.Kind)
	switch r.Kind {
	case "cpu":
		handler = http.HandlerFunc(pprof.Profile)
	case "mutex":
		defer runtime.SetMutexProfileFraction(runtime.SetMutexProfileFraction(mutexFraction))
	case "block":
		runtime.SetBlockProfileRate(blockNanos)
		defer runtime.SetBlockProfileRate(0)
	}
	return call(ctx, handler, fmt.Sprint("seconds=", r.Seconds))
}

// call returns the profile with which h responds to a query.
func call(ctx context.Context, h http.Handler, query string) (report.Pprof, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "/?"+query, nil)
	if err != nil {
		return report.Pprof{}, err
	}
	w := &response{header: http.Header{}, status: http.StatusOK}
	h.ServeHTTP(w, request)
	switch {
	case ctx.Err() != nil:
		return report.Pprof{}, report.Errorf(report.Timeout, "the profile was interrupted: %v", ctx.Err())
	case w.status != http.StatusOK:
		return report.Pprof{}, report.Errorf(report.Internal, "cannot profile: %s", bytes.TrimSpace(w.Bytes()))
	case w.Len() > profileBytesMax:
		return report.Pprof{}, report.Errorf(report.Conflict, "the profile is larger than %s; use a shorter duration",
			bytesize.Format(profileBytesMax))
	}
	return report.Pprof{Profile: base64.StdEncoding.EncodeToString(w.Bytes())}, nil
}

// response is an http.ResponseWriter that writes to memory.
type response struct {
	bytes.Buffer
	header http.Header
	status int
}

// Header implements http.ResponseWriter.
func (r *response) Header() http.Header { return r.header }

// WriteHeader implements http.ResponseWriter.
func (r *response) WriteHeader(status int) { r.status = status }
