package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
	"helenus/internal/test/testlog"
)

// TestClusterCallsForHelp breaks the configuration file of a running node. A webhook and a real Prometheus with the
// shipped rules must learn of it, and of its correction.
func TestClusterCallsForHelp(t *testing.T) {
	testenv.NeedLong(t)
	posts := new(testlog.Buffer)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(posts, r.Body) // the text is checked
	}))
	defer receiver.Close()
	file := filepath.Join(t.TempDir(), "webhook")
	if err := os.WriteFile(file, []byte(receiver.URL+"/secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const interval = "doctor_interval: 1s\n"
	p := newProcess(t, testagent.LongTimeouts+interval+"doctor_webhook_file: "+file+"\n")
	p.start()

	var port int
	testagent.Ports(t, &port)
	startPrometheus(t, (*exec.Cmd).Start, port, "alerts.yml", fmt.Sprintf("127.0.0.1:%d", p.admin))

	await := func(post, query string) {
		eventually(t, post, func() bool { return strings.Contains(posts.String(), post) })
		eventually(t, query, func() bool { return hasValue(http.DefaultClient, port, query) })
	}
	const typo = "comitlog_sync: batch\n"
	const alert = `ALERTS{alertname="HelenusDoctorFinding", rule="restart-fails", severity="warning"}`
	p.editConfig(interval, interval+typo)
	await("WARNING restart-fails", alert)
	p.editConfig(typo, "")
	await("CLEARED restart-fails", "absent("+alert+") and on () helenus_doctor_last_run_timestamp_seconds")
}
