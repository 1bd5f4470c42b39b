package ctl

import (
	"bytes"
	"context"
	"net"
	"os"
	"reflect"
	"strings"
	"syscall"
	"testing"

	"helenus/ctl/cli"
	"helenus/internal/adminapi/operation"
)

// emptyNode responds to every operation with a zero value.
type emptyNode struct{}

func (emptyNode) Do(_ context.Context, s *operation.Spec, _ any) (any, error) {
	return reflect.Zero(s.Response).Interface(), nil
}

func run(n operation.Node, line string) (code int, out, errs string) {
	var stdout, stderr bytes.Buffer
	code = Run(context.Background(),
		Env{Args: words(line), Out: &stdout, Err: &stderr, Dial: func(string) operation.Node { return n }})
	return code, stdout.String(), stderr.String()
}

// fullDisk fails every write.
type fullDisk struct{}

func (fullDisk) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// TestOutputWriteErrorFailsCommand also covers output printed by cobra and other packages.
func TestOutputWriteErrorFailsCommand(t *testing.T) {
	for _, line := range []string{"status", "status -o json", "ring -o yaml", "help", "--version", "version",
		"stress help", "stress print dist=fixed(1)", "stress explain write n=10",
		"stress example", "completion bash"} {
		var errs bytes.Buffer
		code := Run(t.Context(),
			Env{Args: strings.Fields(line), Out: fullDisk{}, Err: &errs, Version: "1",
				Dial: func(string) operation.Node { return emptyNode{} }})
		if want := "ctl: cannot write output: no space left on device\n"; code != cli.ExitUsage ||
			errs.String() != want {
			t.Errorf("%s: code %d, %q", line, code, errs.String())
		}
	}
}

// TestManual checks that each command gets a man page, with roff characters escaped.
func TestManual(t *testing.T) {
	folder := t.TempDir()
	if code, out, errs := run(emptyNode{}, "man "+folder); code != 0 ||
		!strings.Contains(out, "man -l "+folder+"/ctl.1") {
		t.Fatalf("code %d\n%s%s", code, out, errs)
	}
	text, err := os.ReadFile(folder + "/ctl-config-get.1")
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{".TH \"CTL-CONFIG-GET\" 1", "ctl\\-config\\-get \\- Print the current settings",
		".B \\-\\-hot\n", ".SH GLOBAL OPTIONS"} {
		if !strings.Contains(string(text), want) {
			t.Errorf("%q is not in\n%s", want, text)
		}
	}
}

func TestWrongPort(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			_, _ = conn.Read(make([]byte, 4096))
			_, _ = conn.Write([]byte("\x85\x00\x00\nInvalid or unsupported protocol version"))
			_ = conn.Close()
		}
	}()
	var out strings.Builder
	Run(t.Context(), Env{Args: []string{"-h", listener.Addr().String(), "status"}, Out: &out, Err: &out})
	if !strings.Contains(out.String(), "--port takes the admin port") {
		t.Errorf(`output = %q, want the hint "--port takes the admin port"`, out.String())
	}
}
