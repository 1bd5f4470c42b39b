package console

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"testing"
	"time"
)

// page is a Chromium tab driven through the DevTools protocol. Messages are NUL-terminated
// JSON on file descriptors 3 (requests) and 4 (responses).
type page struct {
	t       *testing.T
	to      *os.File
	from    *bufio.Reader
	session string
	count   int
}

func openPage(t *testing.T, browser, url string, flags ...string) *page {
	t.Helper()
	in, to, err := os.Pipe()
	from, out, err2 := os.Pipe()
	if err := errors.Join(err, err2); err != nil {
		t.Fatal(err)
	}
	flags = append(flags, "--remote-debugging-pipe", "--window-size=1280,1000")
	cmd := exec.Command(browser, browserFlags(t, flags...)...)
	cmd.ExtraFiles = []*os.File{in, out}
	log := new(bytes.Buffer)
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_, _ = in.Close(), out.Close() // the browser has its own
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		_ = to.Close()
		_ = from.Close()
		if t.Failed() {
			t.Log(log)
		}
	})
	p := &page{t: t, to: to, from: bufio.NewReader(from)}
	var target struct{ TargetID string }
	p.must("Target.createTarget", map[string]any{"url": url}, &target)
	var attached struct{ SessionID string }
	p.must("Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &attached)
	p.session = attached.SessionID
	return p
}

// must calls do and fails the test on an error.
func (p *page) must(method string, params map[string]any, into any) {
	p.t.Helper()
	if err := p.do(method, params, into); err != nil {
		p.t.Fatalf("%s: %v", method, err)
	}
}

// do sends a command and waits for its response, ignoring events.
func (p *page) do(method string, params map[string]any, into any) error {
	p.count++
	message := map[string]any{"id": p.count, "method": method, "params": params}
	if p.session != "" {
		message["sessionId"] = p.session
	}
	text, err := json.Marshal(message)
	if err == nil {
		_, err = p.to.Write(append(text, 0))
	}
	for err == nil {
		var answer struct {
			ID     int
			Result json.RawMessage
			Error  *struct{ Message string }
		}
		if text, err = p.from.ReadBytes(0); err != nil {
			break
		}
		if err = json.Unmarshal(text[:len(text)-1], &answer); err != nil {
			break
		}
		if answer.ID != p.count {
			continue
		}
		if answer.Error != nil {
			return errors.New(answer.Error.Message)
		}
		return json.Unmarshal(answer.Result, into)
	}
	return err
}

// value evaluates an expression in the page; nil while it has none, as when it is loading.
func (p *page) value(expression string) any {
	var out struct{ Result struct{ Value any } }
	if p.do("Runtime.evaluate", map[string]any{"expression": expression, "returnByValue": true}, &out) != nil {
		return nil
	}
	return out.Result.Value
}

// wait waits until an expression is true.
func (p *page) wait(expression string) {
	p.t.Helper()
	for deadline := time.Now().Add(time.Minute); p.value(expression) != true; <-time.After(20 * time.Millisecond) {
		if time.Now().After(deadline) {
			p.t.Fatalf("not within a minute: %s\n%v", expression, p.value("location.href + document.body.innerText"))
		}
	}
}

// point moves the mouse to the middle of an element, and presses it there if click is true.
func (p *page) point(element string, click bool) { p.press(element, click, "") }

// middleOf scrolls to an element, and returns the position of its middle.
func (p *page) middleOf(element string) (x, y float64) {
	p.t.Helper()
	p.wait(element + " != null")
	at := p.value(
		`(e => { e.scrollIntoView({block: 'center'}); const b = e.getBoundingClientRect(); return (b.x + b.width / 2) + ' ' + (b.y + b.height / 2) })(` +
			element + ")",
	)
	if _, err := fmt.Sscan(fmt.Sprint(at), &x, &y); err != nil {
		p.t.Fatalf("%s: %v: %v", element, at, err)
	}
	return x, y
}

// press is point that holds the button down until an expression is true.
func (p *page) press(element string, click bool, during string) {
	p.t.Helper()
	x, y := p.middleOf(element)
	do := func(kind string) {
		p.must("Input.dispatchMouseEvent",
			map[string]any{"type": kind, "x": x, "y": y, "button": "left", "clickCount": 1}, new(any))
	}
	do("mouseMoved")
	if click {
		do("mousePressed")
		if during != "" {
			p.wait(during)
		}
		do("mouseReleased")
	}
}

// link is an expression for the link with a text.
func link(text string) string {
	return "([...document.querySelectorAll('a')].find(a => a.textContent.trim() === '" + text + "') ?? null)"
}

// TestClicks goes through the console with the mouse, as a person does.
func TestClicks(t *testing.T) {
	browser := needBrowser(t)
	s := httptest.NewServer(mux(t, cluster()))
	defer s.Close()
	p := openPage(t, browser, s.URL+"/")
	p.wait("document.getElementById('live')?.textContent === 'live'") // its script runs
	p.point("document.querySelector('tr[data-node]')", false)
	p.wait("document.querySelectorAll('.pick').length > 1") // the row, and its place in the ring
	p.point("document.querySelector('.plot svg')", false)
	p.wait("document.querySelector('.plot output').textContent.match(/^0[67]:\\d\\d:\\d\\d UTC: /) != null")
	p.point(link("Tables"), true)
	p.wait("location.pathname === '/tables' && document.readyState === 'complete'")
	p.wait(
		`{ const get = fetch; window.refreshed = 0; fetch = async (...x) => { const page = await (await get(...x)).text(); refreshed++; return {text: async () => page} }; true }`,
	)
	p.press(link("orders"), true, "refreshed > 0") // the page is fetched again meanwhile
	p.wait("location.pathname === '/table' && document.readyState === 'complete'")
	p.point(link("Statements"), true)
	const first = "document.querySelector('.statements tbody code')?.textContent"
	p.wait(first + ".startsWith('SELECT') && document.readyState === 'complete'")
	p.point(link("Calls"), true)
	p.wait(first + ".startsWith('DELETE') && document.readyState === 'complete'")
	p.point(link("Since start"), true)
	p.wait(
		"location.search.includes('total') && " + first + ".startsWith('DELETE') && document.readyState === 'complete'",
	)
	for _, name := range []string{"Hot partitions", "Events", "Log", "Doctor", "Settings", "Overview"} {
		p.point(link(name), true)
		p.wait("document.readyState === 'complete' && document.querySelector('nav " +
			"[aria-current]')?.textContent === '" + name + "'")
	}
}
