package cloud

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"helenus/internal/test/testagent"
	"helenus/internal/test/testenv"
)

// mock is Amazon's own stand-in for the metadata service, run as a program.
const mock = "github.com/aws/amazon-ec2-metadata-mock/cmd/ec2-metadata-mock@v1.13.0"

// TestInstanceAgainstAmazonsMock queries Amazon's IMDSv2 mock.
func TestInstanceAgainstAmazonsMock(t *testing.T) {
	testenv.Need(t, testenv.Cloud)
	dir := t.TempDir()
	install := exec.CommandContext(t.Context(), "go", "install", mock)
	install.Env = append(os.Environ(), "GOBIN="+dir)
	if text, err := install.CombinedOutput(); err != nil {
		t.Skipf("%s cannot be installed: %v\n%s", mock, err, text)
	}
	var port int
	testagent.Ports(t, &port)
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	cmd := exec.Command(filepath.Join(dir, "ec2-metadata-mock"), "--imdsv2", "--hostname", "127.0.0.1", "--port",
		strconv.Itoa(port))
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have ended
		<-ended
	})
	for tick := time.NewTicker(20 * time.Millisecond); ; {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			tick.Stop()
			break
		}
		select {
		case err := <-ended:
			ended <- err
			t.Fatalf("the mock ended: %v", err)
		case <-tick.C:
		}
	}
	// Ignore the dial timeout, so that the test cannot fail on a slow machine.
	dial := func(_ context.Context, address string) (net.Conn, error) { return net.Dial("tcp", address) }
	i, err := NewInstance(InstanceOptions{URL: "http://" + address, Dial: dial})
	if err != nil {
		t.Fatal(err)
	}
	i.timeout = time.Hour
	if zone, err := i.Zone(t.Context()); zone != "us-east-1a" {
		t.Errorf("zone %q, %v", zone, err)
	}
	if a, err := i.PublicIPv4(t.Context()); a.String() != "192.0.2.54" {
		t.Errorf("public address %v, %v", a, err)
	}
}
