package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"helenus/ctl"
	"helenus/internal/bucket"
	"helenus/internal/test/peer"
	"helenus/internal/test/testagent"
)

// glacier is a proxy for an S3 server. It gives some objects the storage class GLACIER, as a lifecycle rule does.
type glacier struct {
	*httputil.ReverseProxy

	mu       sync.Mutex
	archived map[string]bool // by key; false for the other objects that were uploaded
}

func newGlacier(server *url.URL) *glacier {
	g := &glacier{ReverseProxy: httputil.NewSingleHostReverseProxy(server), archived: map[string]bool{}}
	g.ModifyResponse = g.modify
	return g
}

// archive archives the objects whose keys contain words.
func (g *glacier) archive(words string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for key := range g.archived {
		g.archived[key] = strings.Contains(key, words)
	}
}

var listedObject = regexp.MustCompile(`(?s)<Contents>.*?<Key>(.*?)</Key>.*?</Contents>`)

func (g *glacier) modify(r *http.Response) error {
	body, err := io.ReadAll(r.Body)
	r.Body.Close()
	_, key, _ := strings.Cut(r.Request.URL.Path[1:], "/")

	g.mu.Lock()
	defer g.mu.Unlock()
	switch method := r.Request.Method; {
	case method == http.MethodPut && r.StatusCode == http.StatusOK:
		g.archived[key] = false
	case method == http.MethodHead && g.archived[key]:
		r.Header.Set("X-Amz-Storage-Class", "GLACIER")
	case method == http.MethodGet && g.archived[key]:
		r.StatusCode = http.StatusForbidden
		body = []byte("<Error><Code>InvalidObjectState</Code></Error>")
	case r.Request.URL.Query().Has("list-type"):
		body = listedObject.ReplaceAllFunc(body, func(object []byte) []byte {
			if !g.archived[string(listedObject.FindSubmatch(object)[1])] {
				return object
			}
			return bytes.Replace(object, []byte(">STANDARD<"), []byte(">GLACIER<"), 1)
		})
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.Header.Set("Content-Length", strconv.Itoa(len(body)))
	return err
}

// ctlFails runs ctl, which must exit with a code and print words.
func (p *process) ctlFails(code int, words string, args ...string) {
	p.t.Helper()
	var out strings.Builder
	args = append(args, "--host", p.host, "--port", strconv.Itoa(p.admin))
	got := ctl.Run(p.t.Context(), ctl.Env{Args: args, Out: &out, Err: &out})
	p.t.Logf("ctl %v exits with %d:\n%s", args, got, &out)
	if got != code || !strings.Contains(out.String(), words) {
		p.t.Errorf("want %d and %q", code, words)
	}
}

// TestBackupOnS3 follows the backup guide after a lifecycle rule has archived the SSTables, and after somebody has
// deleted the backup from a versioned bucket.
func TestBackupOnS3(t *testing.T) {
	seaweed, rclone := peer.StartSeaweed(t, "127.0.0.1"), peer.Rclone(t)
	u := must(bucket.ParseURL(seaweed.URL("shop")))
	env := append(seaweed.Environ(), "AWS_EC2_METADATA_DISABLED=true", "RCLONE_S3_ENDPOINT="+u.Endpoint,
		"RCLONE_CONFIG="+os.DevNull, "PATH="+filepath.Dir(rclone)+":"+os.Getenv("PATH"))
	page := string(must(os.ReadFile("../../../docs/operations/backup.md")))
	documented := func(prefix string) string {
		return regexp.MustCompile(`(?m)^    (` + prefix + `.*)`).FindStringSubmatch(page)[1]
	}
	shell := func(script string) {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", documented("export RCLONE_")+"\n"+script)
		cmd.Env = env
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	shell("rclone backend versioning :s3:" + u.Bucket + " Enabled")

	g := newGlacier(must(url.Parse(u.Endpoint)))
	proxy := httptest.NewServer(g)
	t.Cleanup(proxy.Close)
	u.Endpoint = proxy.URL

	p := newProcess(t, testagent.LongTimeouts)
	p.env = env
	p.start()
	c := p.session()
	defer c.Close()
	p.query(c, "CREATE KEYSPACE k WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}")
	p.query(c, "CREATE TABLE k.t (key int PRIMARY KEY)")
	const rows = 100
	for key := range rows {
		p.query(c, fmt.Sprintf("INSERT INTO k.t (key) VALUES (%d)", key))
	}
	restore := func(as string, args ...string) {
		p.ctl(append([]string{"restore", "k.t", "--to", "latest", "--yes", "--as", as}, args...)...)
		if got := len(p.query(c, "SELECT * FROM k."+as)); got != rows {
			t.Errorf("%s has %d of %d rows", as, got, rows)
		}
	}
	p.ctl("backup", "enable", u.String())
	p.ctl("backup", "now")

	g.archive("/sstables/")
	p.ctlFails(2, "affect restores to times from", "backup", "status")
	p.ctlFails(2, "archive storage class", "backup", "verify", "--quick")
	p.ctlFails(1, "archive storage class", "restore", "k.t", "--to", "latest", "--yes", "--as", "refused")
	p.ctl("backup", "now")
	p.ctl("backup", "status")
	restore("replaced")

	p.ctl("backup", "disable")
	wait(time.Second) // versions are dated in seconds
	before := time.Now().UTC().Format(time.RFC3339)
	wait(2 * time.Second)
	shell("rclone delete :s3:" + u.Bucket + "/shop/")
	p.ctlFails(1, "there is no backup", "restore", "k.t", "--to", "latest", "--yes", "--as", "refused")

	shell(strings.NewReplacer("acme-backups", u.Bucket, "2026-03-01T14:30:00Z", before).Replace(
		documented("rclone copy")))
	u.Prefix += "undeleted/"
	restore("undeleted", "--from", u.String())
}
