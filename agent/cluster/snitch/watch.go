package snitch

import (
	"bytes"
	"context"
	"log/slog"
	"time"
)

// watchInterval is how often PropertyFileSnitch polls its file, as in Cassandra.
const watchInterval = 5 * time.Second

// Watch polls the PropertyFileSnitch file until ctx is done, and logs the effect of each change. A running node never
// changes its location, because replica placement depends on it.
func (s *Snitch) Watch(ctx context.Context, log *slog.Logger) error {
	if s.name != PropertyFile {
		<-ctx.Done()
		return nil
	}
	before, _ := s.options.ReadFile(topologyFile)
	ticker := time.NewTicker(watchInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
		if text, err := s.options.ReadFile(topologyFile); err == nil && !bytes.Equal(text, before) {
			before = text
			s.reload(ctx, log)
		}
	}
}

func (s *Snitch) reload(ctx context.Context, log *slog.Logger) {
	now := &Snitch{name: s.name}
	err := now.propertyFile(ctx, &s.options)
	switch {
	case err != nil:
		log.Error("changed topology file is invalid and would prevent a restart", "file", topologyFile, "error", err)
	case now.datacenter != s.datacenter || now.rack != s.rack:
		log.Error("ignoring new location in topology file; to move this node, decommission it and restart it empty",
			"file", topologyFile, "datacenter", s.datacenter, "rack", s.rack, "new_datacenter", now.datacenter,
			"new_rack", now.rack)
	default:
		log.Info("reloaded topology file", "file", topologyFile)
	}
}
