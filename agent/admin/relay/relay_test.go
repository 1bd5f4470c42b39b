package relay

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"helenus"
	"helenus/agent/network/wire"
	"helenus/internal/adminapi/operation"
	"helenus/internal/adminapi/report"
	"helenus/internal/assert"
)

// oneNode is a Relay whose messages go to itself.
func oneNode(t *testing.T, table operation.Handlers) (*Relay, operation.Node) {
	t.Helper()
	self := wire.Target{ID: helenus.HostID{1}, Addr: netip.MustParseAddrPort("10.0.0.1:7000")}
	w, err := wire.New(wire.Options{Self: self, Rand: func([]byte) {},
		Panics: &assert.Panics{Log: slog.New(slog.DiscardHandler)}})
	if err != nil {
		t.Fatal(err)
	}
	r := New(w, &assert.Panics{Log: slog.New(slog.DiscardHandler)})
	if err := w.Register(r.Verbs()); err != nil {
		t.Fatal(err)
	}
	if table != nil {
		r.Serve(table)
	}
	t.Cleanup(r.Close)
	return r, r.To(self, self.Addr.String())
}

func TestForwardsOperations(t *testing.T) {
	asked := report.TablesRequest{Keyspace: "ks", Tables: []string{"a", "b"}}
	_, n := oneNode(t, operation.Handlers{
		operation.TableStats.By(func(_ context.Context, r report.TablesRequest) (report.TableList, error) {
			if !reflect.DeepEqual(r, asked) {
				t.Errorf("forwarded request = %+v, want %+v", r, asked)
			}
			return report.TableList{Tables: []report.TableStats{{Keyspace: "ks", Table: "a"}}}, nil
		}),
		operation.Flush.By(func(context.Context, report.TablesRequest) (report.Empty, error) {
			return report.Empty{}, report.Errorf(report.NotFound, "no such table")
		}),
		operation.Info.By(func(context.Context, report.Empty) (report.Info, error) {
			return report.Info{}, errors.New("disk")
		}),
		operation.Drain.By(func(context.Context, report.Empty) (report.Empty, error) { panic("broken") }),
	})
	if got, err := operation.TableStats.Ask(t.Context(), n, asked); err != nil || len(got.Tables) != 1 ||
		got.Tables[0].Table != "a" {
		t.Errorf("relayed TableStats = %+v, %v, want only table a", got, err)
	}
	_, err := operation.Flush.Ask(t.Context(), n, report.TablesRequest{})
	if report.KindOf(err) != report.NotFound || err.Error() != "no such table" {
		t.Error(err)
	}
	_, err = operation.Info.Ask(t.Context(), n, report.Empty{})
	if report.KindOf(err) != report.Internal || err.Error() != "disk" {
		t.Error(err)
	}
	if _, err = operation.Drain.Ask(t.Context(), n, report.Empty{}); err == nil ||
		!strings.Contains(err.Error(), "see the node's log") {
		t.Error(err)
	}
	if _, err = operation.Ring.Ask(t.Context(), n, report.KeyspaceRequest{}); report.KindOf(err) != report.Unsupported {
		t.Error(err)
	}
}

func TestCancellationAndClose(t *testing.T) {
	r, n := oneNode(t, nil)
	if _, err := operation.Info.Ask(t.Context(), n, report.Empty{}); report.KindOf(err) != report.Overloaded {
		t.Errorf("before it serves: %v", err)
	}
	began, ended := make(chan struct{}), make(chan struct{})
	r.Serve(operation.Handlers{operation.Info.By(func(ctx context.Context, _ report.Empty) (report.Info, error) {
		close(began)
		<-ctx.Done()
		return report.Info{}, ctx.Err()
	})})
	go func() { <-began; r.Close(); close(ended) }()
	if _, err := operation.Info.Ask(t.Context(), n, report.Empty{}); err == nil {
		t.Error("Close has not ended what ran")
	}
	<-ended
	_, err := operation.Info.Ask(t.Context(), n, report.Empty{})
	if report.KindOf(err) != report.Unreachable || !strings.Contains(err.Error(), "10.0.0.1:7000 is not responding") {
		t.Errorf("after the end: %v", err)
	}
}

func TestForwardsTheCaller(t *testing.T) {
	var got operation.Caller
	r, n := oneNode(t,
		operation.Handlers{operation.Drain.By(func(ctx context.Context, _ report.Empty) (report.Empty, error) {
			got = operation.CallerOf(ctx)
			return report.Empty{}, nil
		})})
	want := operation.Caller{Name: "ops", Via: operation.ViaPassword, Address: "10.0.0.9:1", Level: operation.View}
	if _, err := operation.Drain.Ask(operation.WithCaller(t.Context(), want), n, report.Empty{}); err != nil ||
		got != want {
		t.Errorf("forwarded caller = %+v, %v, want %+v", got, err, want)
	}
	if _, err := operation.Drain.Ask(t.Context(), n, report.Empty{}); err != nil || got.Via != operation.ViaSystem {
		t.Errorf("background work: %+v, %v", got, err)
	}
	r.execute(t.Context(), &request{Operation: "drain", Request: []byte("{}")})
	if got.Level != 0 {
		t.Errorf("a request without a caller ran as %+v", got)
	}
}
