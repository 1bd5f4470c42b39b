package alarm

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"helenus/internal/escape"
)

// Webhook posts messages in the form of Slack's incoming webhooks. Its URL is a secret, so it is kept in a file, and
// errors show no more of it than the host.
type Webhook struct {
	File     string // read for each message, so that a new URL needs no restart
	ReadFile func(name string) ([]byte, error)
	// CheckPrivate returns an error if all local users may access a file. It may be nil.
	CheckPrivate func(name string) error
	Dial         func(ctx context.Context, address string) (net.Conn, error)
	// Proxy chooses the proxy of a request, as in http.Transport. It may be nil.
	Proxy func(*http.Request) (*url.URL, error)
}

const postTimeout = 20 * time.Second

// Check returns an error unless the file has a usable URL.
func (w *Webhook) Check() error {
	_, err := w.newRequest(context.Background(), nil)
	return err
}

func (w *Webhook) newRequest(ctx context.Context, body []byte) (*http.Request, error) {
	text, err := w.ReadFile(w.File)
	if err == nil && w.CheckPrivate != nil {
		err = w.CheckPrivate(w.File)
	}
	if err != nil {
		return nil, fmt.Errorf("doctor_webhook_file: %w", err)
	}
	address := strings.TrimSpace(string(text))
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil || (r.URL.Scheme != "https" && r.URL.Scheme != "http") { // the error would quote the URL
		return nil, fmt.Errorf("doctor_webhook_file: %s must have one URL, such as https://HOST/PATH", w.File)
	}
	if password, ok := r.URL.User.Password(); ok {
		r.SetBasicAuth(r.URL.User.Username(), password)
	}
	r.Header.Set("Content-Type", "application/json")
	return r, nil
}

func (w *Webhook) post(ctx context.Context, text string) error {
	body, err := json.Marshal(map[string]string{"text": text})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, postTimeout)
	defer cancel()
	request, err := w.newRequest(ctx, body)
	if err != nil {
		return err
	}
	// Unlike an http.Client, a Transport follows no redirects, and does not put the URL into its errors.
	transport := &http.Transport{DisableKeepAlives: true, Proxy: w.Proxy,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return w.Dial(ctx, address) }}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode/100 != 2 {
		return fmt.Errorf("it responds with %d %s; check the URL in %s", response.StatusCode,
			http.StatusText(response.StatusCode), w.File)
	}
	return nil
}

// The limits keep a message below the 40,000 characters that Slack shows.
const (
	linesMax     = 15 // of each kind
	lineBytesMax = 1000
)

// slackEscaper keeps a name that a client has chosen from becoming a mention or a link.
var slackEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")

// message returns the text about findings that have appeared and cleared.
func message(cluster string, appeared, cleared findings) string {
	lines := []string{"Helenus cluster " + cluster + ":"}
	add := func(all findings, describe func(s subject, where string) string) {
		for i, s := range all.sorted() {
			if i == linesMax {
				lines = append(lines, fmt.Sprintf("and %d more; see ctl doctor", len(all)-i))
				return
			}
			where := s.rule
			if s.node != "" {
				where += " on " + s.node
			}
			lines = append(lines, describe(s, where))
		}
	}
	add(appeared, func(s subject, where string) string {
		f := appeared[s]
		return fmt.Sprintf("%s %s: %s Fix: %s", strings.ToUpper(string(s.severity)), where, f.Problem, f.Fix)
	})
	add(cleared, func(s subject, where string) string { return fmt.Sprintf("CLEARED %s (%s)", where, s.severity) })
	for i, line := range lines {
		lines[i] = slackEscaper.Replace(escape.Line(line[:min(len(line), lineBytesMax)]))
	}
	return strings.Join(lines, "\n")
}
