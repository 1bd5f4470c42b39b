package httpapi

import (
	"crypto/sha256"
	"encoding/base64"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"helenus/agent/security/auth"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/checked"
)

// The limits on console sessions.
const (
	sessionAgeMax      = 12 * time.Hour
	sessionIdleMax     = time.Hour // a visible page refreshes itself, and so is never idle
	sessionsMax        = 1024
	sessionsPerRoleMax = 32
	sessionTokenBytes  = 32
	loginFormBytesMax  = 8 << 10
)

// session is a login to the console. It lives in the memory of one node.
type session struct {
	key       [sha256.Size]byte // the hash of the token, so that comparing it reveals nothing by its timing
	principal auth.Principal
	password  string // the role's auth.Guard.PasswordVersion at the login
	began     time.Time
	used      time.Time
}

func (s *session) expired(now time.Time) bool {
	return now.Sub(s.began) >= sessionAgeMax || now.Sub(s.used) >= sessionIdleMax
}

// sessions is a bounded set of sessions.
type sessions struct {
	mu  checked.Mutex
	all []session // guarded by mu; the oldest first
}

// add stores a new session. If there are too many, it first ends the oldest session of the same role, so that one role
// cannot log the others out. Only if the role has no session does it end the oldest session of any role.
func (ss *sessions) add(s session) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.all = slices.DeleteFunc(ss.all, func(o session) bool { return o.expired(s.began) })
	oldest, own := 0, 0
	for i, o := range slices.Backward(ss.all) {
		if o.principal.User == s.principal.User {
			oldest, own = i, own+1
		}
	}
	if own >= sessionsPerRoleMax || len(ss.all) >= sessionsMax {
		ss.all = slices.Delete(ss.all, oldest, oldest+1)
	}
	ss.all = append(ss.all, s)
}

// use returns the session with the given key unless it has expired, and marks it as used.
func (ss *sessions) use(key [sha256.Size]byte, now time.Time) (session, bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	i := slices.IndexFunc(ss.all, func(s session) bool { return s.key == key })
	if i < 0 || ss.all[i].expired(now) {
		return session{}, false
	}
	ss.all[i].used = now
	return ss.all[i], true
}

func (ss *sessions) remove(key [sha256.Size]byte) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	ss.all = slices.DeleteFunc(ss.all, func(s session) bool { return s.key == key })
}

// cookieFor returns the session cookie for a request's origin. Browsers share cookies between the ports of a host, so
// the cookie's name includes the port. An operator can then be logged in to several nodes at once through ssh tunnels.
// SameSite is Lax so that links to the console work; they lead only to pages that change nothing.
func cookieFor(r *http.Request, token string) *http.Cookie {
	_, port, _ := net.SplitHostPort(r.Host)
	c := &http.Cookie{Name: "helenus-session-" + port, Value: token, Path: "/", HttpOnly: true,
		SameSite: http.SameSiteLaxMode}
	if r.TLS != nil {
		c.Name, c.Secure = "__Host-"+c.Name, true
	}
	return c
}

// sessionKey returns the key of the session that a request claims to belong to.
func sessionKey(r *http.Request) (key [sha256.Size]byte, ok bool) {
	c, err := r.Cookie(cookieFor(r, "").Name)
	if err != nil {
		return key, false
	}
	return sha256.Sum256([]byte(c.Value)), true
}

// sessionCaller returns the caller that owns the request's session. The caller gets the role's current access level,
// which may have changed since the login.
func (s *Server) sessionCaller(r *http.Request) (operation.Caller, bool) {
	key, ok := sessionKey(r)
	if !ok || s.opt.Auth == nil {
		return operation.Caller{}, false
	}
	found, ok := s.sessions.use(key, s.opt.Now())
	if !ok {
		return operation.Caller{}, false
	}
	name := found.principal.User
	level, err := s.opt.Auth.Level(found.principal, remoteAddr(r))
	if err != nil || found.password != s.opt.Auth.PasswordVersion(name) {
		s.sessions.remove(key)
		return operation.Caller{}, false
	}
	return operation.Caller{Name: name, Via: operation.ViaConsole, Address: r.RemoteAddr, Level: level}, true
}

// page returns a handler that shows a console page to a caller with the level View, and the login form to anyone else.
func (s *Server) page(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, ok := s.sessionCaller(r)
		var err error
		if !ok {
			if s.opt.Auth != nil && !hasCredentials(r) {
				s.opt.LoginForm(w, http.StatusUnauthorized, r.URL.RequestURI(), "", "")
				return
			}
			c, err = s.identify(r)
		}
		if err == nil {
			err = s.mayView(c, "the console")
		}
		if err != nil {
			s.opt.LoginForm(w, statusOf(report.KindOf(err)), r.URL.RequestURI(), "", err.Error())
			return
		}
		next.ServeHTTP(w, as(r, c))
	})
}

// form returns a handler for a form of the console. Browsers send an Origin header with every POST, and a page cannot
// forge it, so requiring that header prevents cross-site request forgery.
func (s *Server) form(next http.HandlerFunc) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Origin") != originOf(r) {
			s.fail(w, r, s.refuse(r, report.Errorf(report.Forbidden, "this form must be sent from the console")))
			return
		}
		r.Body = http.MaxBytesReader(w, r.Body, loginFormBytesMax)
		if err := r.ParseForm(); err != nil {
			s.fail(w, r, report.Errorf(report.Invalid, "cannot parse the form"))
			return
		}
		next(w, r)
	})
}

func (s *Server) login(w http.ResponseWriter, r *http.Request) {
	name := r.PostForm.Get("username")
	next := ownPath(r.PostForm.Get("next"))
	version := s.opt.Auth.PasswordVersion(name) // first, so that a concurrent change ends the session
	p, err := s.opt.Auth.LoginPassword(r.Context(), remoteAddr(r), name, r.PostForm.Get("password"))
	c, err := s.loggedIn(r, operation.ViaConsole, name, p, err)
	if err == nil {
		err = s.mayView(c, "the console")
	}
	if err != nil {
		s.opt.LoginForm(w, statusOf(report.KindOf(err)), next, name, err.Error())
		return
	}
	if key, ok := sessionKey(r); ok {
		s.sessions.remove(key)
	}
	var random [sessionTokenBytes]byte
	s.opt.Rand(random[:])
	token := base64.RawURLEncoding.EncodeToString(random[:])
	now := s.opt.Now()
	s.sessions.add(session{key: sha256.Sum256([]byte(token)), principal: p, password: version, began: now, used: now})
	http.SetCookie(w, cookieFor(r, token))
	redirect(w, next)
}

func (s *Server) logout(w http.ResponseWriter, r *http.Request) {
	if key, ok := sessionKey(r); ok {
		s.sessions.remove(key)
	}
	gone := cookieFor(r, "")
	gone.MaxAge = -1
	http.SetCookie(w, gone)
	redirect(w, "/")
}

// redirect is like http.Redirect, but does not clean the path. Cleaning could turn a path that ownPath has accepted
// into one that leads to another server.
func redirect(w http.ResponseWriter, path string) {
	w.Header().Set("Location", path)
	w.WriteHeader(http.StatusSeeOther)
}

// ownPath returns target if it is a path on this server, and otherwise "/". Browsers read "//host" and "/\host" as
// another server.
func ownPath(target string) string {
	if _, err := url.ParseRequestURI(target); err != nil || !strings.HasPrefix(target, "/") ||
		strings.HasPrefix(target, "//") || strings.Contains(target, `\`) {
		return "/"
	}
	return target
}
