// Package console is the read-only web console served on a node's admin port.
//
// The main type is Console; agent/admin/httpapi mounts its pages. Pages are rendered on the server from the same
// operations that ctl uses, on behalf of the caller in the request's context. They never change the cluster and load
// nothing from other origins.
package console

import (
	"bytes"
	"context"
	"embed"
	"html/template"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/overview"
	"helenus/internal/adminapi/report"
)

//go:embed console.css console.js console.svg *.html
var files embed.FS

const (
	// overviewTTL is how long a cached overview is reused. It bounds how often the nodes are polled, however many
	// browsers are open.
	overviewTTL  = 1500 * time.Millisecond
	overviewsMax = 16
	pageTimeout  = 15 * time.Second
)

// Options configures a Console.
type Options struct {
	Node    operation.Node // the local node
	Member  func(name string) (operation.Node, error)
	HostID  string      // host ID of the local node
	Address string      // address of the local node
	HasLeft func() bool // reports whether the local node has left its cluster
	Release string      // Helenus version
	Now     func() time.Time
	Log     *slog.Logger
}

// Console serves the web console. It is safe for concurrent use.
type Console struct {
	opt   Options
	pages map[string]*template.Template

	// The locks are held while other nodes are queried, so that concurrent viewers share one round of requests. They
	// are semaphores so that a viewer who disconnects stops waiting. No code holds two of them.
	overviewsLock *semaphore.Weighted
	overviews     map[overviewKey]cachedOverview
	hotLock       *semaphore.Weighted
	hot           cachedHotPage
	diagnosisLock *semaphore.Weighted
	diagnoses     map[operation.Level]*diagnosis // by the viewer's level, which decides whether statements are shown
	loadsLock     *semaphore.Weighted
	loads         map[loadKey]*ringLoad
	plansLock     *semaphore.Weighted
	plans         map[string]*ringPlan // by measure

	colors palette
}

// overviewKey includes the viewer's level, because what the nodes report depends on it.
type overviewKey struct {
	request overview.Request
	level   operation.Level
}

type cachedOverview struct {
	at      time.Time
	cluster *overview.Cluster
}

// New returns a Console.
func New(opt Options) (*Console, error) {
	pages, err := templates()
	return &Console{
		opt:           opt,
		pages:         pages,
		overviewsLock: semaphore.NewWeighted(1),
		overviews:     map[overviewKey]cachedOverview{},
		hotLock:       semaphore.NewWeighted(1),
		diagnosisLock: semaphore.NewWeighted(1),
		diagnoses:     map[operation.Level]*diagnosis{},
		loadsLock:     semaphore.NewWeighted(1),
		loads:         map[loadKey]*ringLoad{},
		plansLock:     semaphore.NewWeighted(1),
		plans:         map[string]*ringPlan{},
	}, err
}

// templates returns the template of each page. They are parsed once per process, which may run many simulated nodes.
var templates = sync.OnceValues(func() (map[string]*template.Template, error) {
	pages := map[string]*template.Template{}
	frame, err := template.New("frame.html").Funcs(functions()).ParseFS(files, "frame.html", "parts.html")
	for _, name := range []string{"overview", "node", "tables", "table", "hot", "statements", "events", "log",
		"balance", "latency", "doctor", "settings", "problem", "login"} {
		if err == nil {
			pages[name], err = frame.Clone()
		}
		if err == nil {
			_, err = pages[name].ParseFS(files, name+".html")
		}
	}
	return pages, err
})

// Pages returns the HTTP handlers, keyed by http.ServeMux pattern.
func (c *Console) Pages() map[string]http.Handler {
	return map[string]http.Handler{
		"/{$}":        c.page("overview", c.overview),
		"/node":       c.page("node", c.node),
		"/tables":     c.page("tables", c.tables),
		"/table":      c.page("table", c.table),
		"/balance":    c.page("balance", c.balance),
		"/latency":    c.page("latency", c.latency),
		"/hot":        c.page("hot", c.hotPartitions),
		"/statements": c.page("statements", c.statements),
		"/events":     c.page("events", c.events),
		"/log":        c.page("log", c.log),
		"/doctor":     c.page("doctor", c.doctor),
		"/settings":   c.page("settings", c.settings),
	}
}

// Assets returns the handlers of the static files, which the login form also needs.
func (c *Console) Assets() map[string]http.Handler {
	out := map[string]http.Handler{}
	for name, kind := range map[string]string{
		"console.css": "text/css; charset=utf-8",
		"console.js":  "text/javascript; charset=utf-8",
		"console.svg": "image/svg+xml",
	} {
		out["/"+name] = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			text, err := files.ReadFile(name)
			if err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
				return
			}
			w.Header().Set("Content-Type", kind)
			_, _ = w.Write(text) // fails only if the client disconnected
		})
	}
	return out
}

// content is the data passed to frame.html.
type content struct {
	Title   string
	Page    string // page name, to highlight the menu entry
	Cluster string
	Self    string
	Role    string // the role that is logged in, if any
	LogOut  bool   // the role has a session that it can end
	Release string
	At      time.Time
	Long    bool              // show 12 hours of history instead of 15 minutes
	Trend   bool              // show 90 days
	Path    string            // URL of this page, ready for a span parameter to be appended
	Every   int               // refresh interval in seconds; 0 disables refreshing
	Colors  map[string]string // the CSS class of each member, by host ID
	Body    any
}

// show makes body the content of the page. cluster is the overview from which it was made.
func (c *Console) show(out *content, title string, cluster *overview.Cluster, body any) {
	out.Title = title
	out.Cluster = cluster.About.Name
	out.Body = body
	out.Colors = c.colors.of(cluster.Members)
	for _, m := range cluster.Members {
		if m.HostID == c.opt.HostID {
			out.Self = m.Name()
		}
	}
}

// policy is the Content-Security-Policy: load resources only from this origin, and forbid framing.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"

// page returns the handler for the named template. fill sets the title and body; if it fails, the error page is shown
// instead.
func (c *Console) page(name string, fill func(context.Context, *http.Request, *content) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
		defer cancel()

		q := r.URL.Query()
		what := &content{
			Page:    name,
			Self:    c.opt.Address,
			Release: c.opt.Release,
			At:      c.opt.Now().UTC(),
			Long:    q.Get("span") == "12h",
			Every:   5,
		}
		what.Trend = q.Get("span") == "90d" && name != "table"
		if what.Trend {
			what.Every = 60 // these series are long, and change slowly
		}
		if caller := operation.CallerOf(ctx); caller.Via == operation.ViaConsole ||
			caller.Via == operation.ViaCertificate {
			what.Role, what.LogOut = caller.Name, caller.Via == operation.ViaConsole
		}

		q.Del("span")
		what.Path = r.URL.Path + "?"
		if len(q) > 0 {
			what.Path += q.Encode() + "&"
		}

		name, code := name, http.StatusOK
		if err := fill(ctx, r, what); err != nil {
			name = "problem"
			code = http.StatusServiceUnavailable
			what.Title = "Temporarily unavailable"
			what.Body = err.Error()
			switch kind := report.KindOf(err); {
			case c.opt.HasLeft():
				code, what.Title = http.StatusGone, "This node has left the cluster"
				what.Body = "Open the console of a node that is still a member."
				what.Every = 0
			case kind == report.NotFound:
				code, what.Title = http.StatusNotFound, "Not found"
			case kind == report.Forbidden:
				code = http.StatusForbidden
				what.Title = "Not allowed"
				what.Every = 0
			}
		}
		c.render(w, name, code, what)
	})
}

// LoginForm renders the login form, which leads to the path next. It reveals nothing about the node or the cluster.
func (c *Console) LoginForm(w http.ResponseWriter, status int, next, role, problem string) {
	c.render(
		w,
		"login",
		status,
		&content{
			Page:  "login",
			Title: "Log in · Helenus",
			Body:  struct{ Next, Role, Problem string }{next, role, problem},
		},
	)
}

func (c *Console) render(w http.ResponseWriter, name string, code int, what *content) {
	var text bytes.Buffer
	if err := c.pages[name].Execute(&text, what); err != nil {
		c.opt.Log.Error("cannot render console page", "page", name, "error", err)
		http.Error(w, "cannot render this page; see the node's log", http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", policy)
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, a browser hides the origin of the login form
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	w.WriteHeader(code)
	_, _ = w.Write(text.Bytes()) // fails only if the client disconnected
}

// look returns an overview of the cluster that is at most overviewTTL old. The result is shared and must not be
// modified.
func (c *Console) look(ctx context.Context, q overview.Request) (*overview.Cluster, error) {
	if err := c.overviewsLock.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.overviewsLock.Release(1)
	now := c.opt.Now()
	key := overviewKey{q, operation.CallerOf(ctx).Level}
	if g, ok := c.overviews[key]; ok && now.Sub(g.at) < overviewTTL {
		return g.cluster, nil
	}
	cluster, err := overview.Collect(ctx, c.opt.Node, c.to, q)
	if err != nil || ctx.Err() != nil {
		return cluster, err
	}
	if len(c.overviews) >= overviewsMax {
		clear(c.overviews)
	}
	c.overviews[key] = cachedOverview{c.opt.Now(), cluster}
	return cluster, nil
}

// to returns the operation.Node for a cluster member.
func (c *Console) to(m *report.Member) operation.Node {
	if m.HostID == c.opt.HostID {
		return c.opt.Node
	}
	n, err := c.opt.Member(m.HostID)
	if err != nil {
		return gone{err}
	}
	return n
}

// gone stands in for a member that left the cluster after the ring was read. Every operation on it fails.
type gone struct{ err error }

// Do implements operation.Node.
func (g gone) Do(context.Context, *operation.Spec, any) (any, error) { return nil, g.err }
