package sink

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
)

// webhook posts each batch as a JSON array. It follows no redirects, which could take rows and credentials elsewhere.
type webhook struct {
	address   string
	login     credentials
	transport *http.Transport
}

// responseBytesMax is how much of a response is read, so that its connection can be used again.
const responseBytesMax = 64 << 10

func (e Env) prepareWebhook(o Options) (opener, error) {
	u, err := url.Parse(o.URL)
	if err != nil || u.Hostname() == "" {
		return nil, errors.New("invalid sink URL: use https://HOST[:PORT]/PATH")
	}
	secure, local := u.Scheme == "https", u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
	if o.Credentials != "" && !secure && !local {
		return nil, errors.New("http:// would send the credentials unencrypted; use https://")
	}
	login, config, err := e.readCredentials(o.Credentials, secure, "authorization", "username", "password")
	return func(context.Context) (prober, error) {
		return &webhook{o.URL, login, &http.Transport{
			DialContext:            func(ctx context.Context, _, to string) (net.Conn, error) { return e.Dial(ctx, to) },
			Proxy:                  e.Proxy,
			TLSClientConfig:        config,
			TLSHandshakeTimeout:    connectTimeout,
			MaxResponseHeaderBytes: responseBytesMax,
		}}, nil
	}, err
}

// Send implements Sink. It splits a batch that the server finds too large.
func (w *webhook) Send(ctx context.Context, events []Event) error {
	var status int
	err := WithDeadline(ctx, func(ctx context.Context) (err error) {
		status, err = w.post(ctx, events)
		return err
	})
	switch half := len(events) / 2; {
	case err != nil:
		return fmt.Errorf("post to the webhook: %w", err)
	case status == http.StatusRequestEntityTooLarge && half == 0:
		return &EventSizeError{events[0].Version}
	case status == http.StatusRequestEntityTooLarge:
		if err := w.Send(ctx, events[:half]); err != nil {
			return err
		}
		return w.Send(ctx, events[half:])
	}
	return errOfStatus(status)
}

func errOfStatus(status int) error {
	switch {
	case status/100 == 2:
		return nil
	case status == http.StatusUnauthorized || status == http.StatusForbidden:
		return fmt.Errorf("the webhook responds with %d %s; check the feed's credentials", status,
			http.StatusText(status))
	}
	// The response's own text is left out, because it may repeat rows or credentials.
	return fmt.Errorf("the webhook responds with %d %s", status, http.StatusText(status))
}

func (w *webhook) post(ctx context.Context, events []Event) (status int, _ error) {
	size := 2
	for _, e := range events {
		size += len(e.Value) + 1
	}
	body := append(make([]byte, 0, size), '[')
	for _, e := range events {
		body = append(body, e.Value...)
		body = append(body, ',')
	}
	body = append(bytes.TrimSuffix(body, []byte{','}), ']')
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, w.address, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header["Idempotency-Key"] = nil // not sent, but lets the transport retry if an idle connection was closed
	if value := w.login["authorization"]; value != "" {
		request.Header.Set("Authorization", value)
	} else if name := w.login["username"]; name != "" {
		request.SetBasicAuth(name, w.login["password"])
	}
	response, err := w.transport.RoundTrip(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	_, _ = io.CopyN(io.Discard, response.Body, responseBytesMax) // only the status matters
	return response.StatusCode, nil
}

// Close implements Sink.
func (w *webhook) Close() { w.transport.CloseIdleConnections() }
