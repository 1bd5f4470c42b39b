package cqlshell

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strings"
	"time"

	"helenus"
	"helenus/internal/cql/client"
	"helenus/internal/cql/types"
	"helenus/internal/pause"
)

// show executes SHOW HOST, SHOW VERSION and SHOW SESSION.
func (s *Shell) show(ctx context.Context, argument string) error {
	word, rest := firstWord(argument)
	switch strings.ToUpper(word) {
	case "HOST":
		row, err := s.local(ctx)
		if err == nil {
			s.showCluster(row)
		}
		return err
	case "VERSION":
		row, err := s.local(ctx)
		if err == nil {
			s.showVersions(row)
		}
		return err
	case "SESSION":
		id, err := hex.DecodeString(strings.ReplaceAll(strings.TrimSpace(rest), "-", ""))
		if err != nil || len(id) != 16 {
			return fmt.Errorf("SHOW SESSION requires a tracing session ID, got %q", strings.TrimSpace(rest))
		}
		return s.showTrace(ctx, [16]byte(id))
	}
	return improper("SHOW")
}

// local returns the cluster name and versions from system.local.
func (s *Shell) local(ctx context.Context) (map[string]string, error) {
	result, err := s.internalQuery(ctx, "SELECT cluster_name, release_version, cql_version, "+
		"native_protocol_version FROM system.local WHERE key = 'local'")
	if err != nil {
		return nil, err
	}
	rows, err := result.All()
	if err != nil {
		return nil, err
	}
	if len(rows) != 1 {
		return nil, fmt.Errorf("cannot identify %s: system.local has %d rows", s.conn.Addr(), len(rows))
	}
	return records(result.Rows.Columns, rows)[0], nil
}

// internalQuery runs a query for the shell itself: at consistency ONE, without tracing or paging.
func (s *Shell) internalQuery(ctx context.Context, text string) (*client.Result, error) {
	r := s.conn.QueryRequest(text)
	r.Params.Consistency = helenus.One
	return s.send(ctx, r)
}

func (s *Shell) showHost(ctx context.Context) error {
	row, err := s.local(ctx)
	if err == nil {
		s.showCluster(row)
		s.showVersions(row)
	}
	return err
}

func (s *Shell) showCluster(row map[string]string) {
	fmt.Fprintf(s.opts.Out, "Connected to %s at %s\n", row["cluster_name"], s.conn.Addr())
}

func (s *Shell) showVersions(row map[string]string) {
	fmt.Fprintf(s.opts.Out, "[ctl %s | Cassandra %s | CQL spec %s | Native protocol v%d]\n", s.opts.Release,
		row["release_version"], row["cql_version"], s.conn.Version())
}

// Nodes write a trace after sending the response, so the shell polls for it.
const (
	traceWait = 2 * time.Second
	tracePoll = 20 * time.Millisecond
)

// traceColumns are the columns that cqlsh prints for a trace.
var traceColumns = []string{"activity", "timestamp", "source", "source_elapsed", "client"}

// showTrace prints the events of a tracing session.
func (s *Shell) showTrace(ctx context.Context, id [16]byte) error {
	session := types.Native(types.UUID).FormatLiteral(id[:])
	head, err := s.awaitTrace(ctx, session)
	if err != nil {
		return err
	}

	result, err := s.internalQuery(ctx, "SELECT activity, event_id, source, source_elapsed, "+
		"thread FROM system_traces.events WHERE session_id = "+session)
	if err != nil {
		return err
	}
	rows, err := result.All()
	if err != nil {
		return err
	}

	t := table{w: s.out(), color: s.opts.Color && s.capture == nil, names: traceColumns}
	line := func(texts ...string) {
		cells := make([]cell, len(texts))
		for i, text := range texts {
			cells[i] = cell{text: text}
		}
		t.rows = append(t.rows, cells)
	}

	line(head["request"], head["started_at"], head["coordinator"], "0", head["client"])
	for i, e := range records(result.Rows.Columns, rows) {
		activity := e["activity"]
		if e["thread"] != "" {
			activity += " [" + e["thread"] + "]"
		}
		line(activity, timeOf(rows[i][1]), e["source"], e["source_elapsed"], head["client"])
	}
	line("Request complete", head["ended_at"], head["coordinator"], head["duration"], head["client"])

	fmt.Fprintf(s.out(), "\nTracing session: %s\n\n", session)
	t.write()
	fmt.Fprintln(s.out())
	return nil
}

// awaitTrace waits for a tracing session to complete, and returns its row of system_traces.sessions.
func (s *Shell) awaitTrace(ctx context.Context, session string) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, traceWait)
	defer cancel()
	for {
		result, err := s.internalQuery(ctx, "SELECT request, started_at, coordinator, duration, "+
			"client FROM system_traces.sessions WHERE session_id = "+session)
		if err != nil {
			return nil, err
		}
		rows, err := result.All()
		if err != nil {
			return nil, err
		}
		if len(rows) == 1 && len(rows[0][1]) == 8 && len(rows[0][3]) == 4 {
			head := records(result.Rows.Columns, rows)[0]
			started := time.UnixMilli(int64(binary.BigEndian.Uint64(rows[0][1]))).UTC()
			took := time.Duration(binary.BigEndian.Uint32(rows[0][3])) * time.Microsecond
			head["started_at"], head["ended_at"] = started.Format(traceTime), started.Add(took).Format(traceTime)
			return head, nil
		}
		if !pause.For(ctx, tracePoll) {
			return nil, fmt.Errorf("Session %s wasn't found.", session) //nolint:staticcheck // cqlsh's text
		}
	}
}

const traceTime = "2006-01-02 15:04:05.000000"

// timeOf formats the timestamp of a version 1 UUID.
func timeOf(id []byte) string {
	if len(id) != 16 {
		return "null"
	}
	return time.UnixMicro(types.TimeUUIDMicros([16]byte(id))).UTC().Format(traceTime)
}
