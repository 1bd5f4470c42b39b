package snitch

import (
	"context"
	"helenus/internal/test/testlog"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// topology is a topology file and the log output since its last change.
type topology struct {
	sync.Mutex
	text string
	log  testlog.Buffer
}

func (f *topology) read(string) ([]byte, error) {
	f.Lock()
	defer f.Unlock()
	return []byte(f.text), nil
}

// change rewrites the file and clears the log.
func (f *topology) change(text string) {
	f.Lock()
	defer f.Unlock()
	f.text = text
	f.log.Reset()
}

// TestWatch checks that a changed file is reloaded, but that the node's own location does not change.
func TestWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := &topology{text: "default=DC1:RAC1"}
		s, err := New(context.Background(), Options{Name: PropertyFile, Broadcast: netip.MustParseAddr("10.0.0.1"),
			ReadFile: file.read})
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(context.Background())
		done := make(chan error, 1)
		go func() { done <- s.Watch(ctx, slog.New(slog.NewTextHandler(&file.log, nil))) }()
		for _, step := range []struct{ text, want string }{
			{"default=DC1:RAC1", ""},
			{"default=DC1:RAC1\n10.0.0.9=DC2:RAC1", "reloaded topology file"},
			{"default=DC1", "is invalid"},
			{"default=DC2:RAC1", "ignoring new location"},
		} {
			synctest.Wait()
			file.change(step.text)
			time.Sleep(2 * watchInterval)
			synctest.Wait()
			if got := file.log.String(); strings.Count(got, "\n") > 1 || !strings.Contains(got, step.want) ||
				(step.want == "" && got != "") {
				t.Errorf("%q: logged %q, want %q", step.text, got, step.want)
			}
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if dc, rack := s.Location(); dc != "DC1" || rack != "RAC1" {
			t.Errorf("the place is %s, %s", dc, rack)
		}
	})
}
