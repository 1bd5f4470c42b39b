package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"helenus/internal/meta"
	"helenus/internal/token"
	"helenus/internal/vfs"
)

// Rollback says how a store records that its directories lack all writes since a snapshot of its volumes.
//
// The node's metadata is as old as its data. It lacks the tables that were created or truncated later, although the
// node has acknowledged writes to them. So the Rollback is stored, and applies to every table that the store opens
// until EndRollback.
type Rollback string

// The kinds of rollbacks. They affect only the tables that have other replicas.
const (
	RollbackStale    Rollback = "stale"    // as Loss.Stale
	RollbackAccepted Rollback = "accepted" // as Loss.Accepted
)

// rollbackName is the file of a Rollback in the first data directory. No keyspace has a dot in its name.
const rollbackName = "node.rollback"

var rollbackEnvelope = vfs.Envelope{Kind: "rollback", Version: 1, MaxBytes: 1 << 10}

func (o *Options) rollbackPath() string { return o.DataDir + "/" + rollbackName }

// BeginRollback records a rollback. level is the cluster's feature level, which may be higher than Cluster.Level. Below
// meta.Level5, the record covers only the tables that the store has now.
func (s *Store) BeginRollback(ctx context.Context, kind Rollback, level meta.Level) error {
	s.schemaMutex.Lock()
	defer s.schemaMutex.Unlock()

	if level >= meta.Level5 {
		if err := rollbackEnvelope.Write(s.opts.FS, s.opts.rollbackPath(), []byte(kind)); err != nil {
			return fmt.Errorf("store: record the rollback: %w", err)
		}
		s.rollback.Store(&kind)
	}

	for _, t := range s.userTables() {
		if err := t.recordRollback(ctx, kind); err != nil {
			return err
		}
	}
	return nil
}

// IsRolledBack reports whether BeginRollback has not been followed by EndRollback yet. No loss may be ended by what the
// metadata says until then, because its ring and its repairs may be out of date.
func (s *Store) IsRolledBack() bool { return s.rollback.Load() != nil }

// EndRollback is called once the schema and the Cluster are known to be newer than the rollback. The tables keep their
// losses until a repair.
func (s *Store) EndRollback(ctx context.Context) error {
	s.schemaMutex.Lock()
	defer s.schemaMutex.Unlock()

	if err := s.extendRollback(ctx, s.userTables()); err != nil {
		return err
	}
	// The node's clock may have been rolled back too. A repair from before the rollback must not end the loss.
	for _, t := range s.userTables() {
		if !t.health.currentLoss().AwaitsRepair() {
			continue
		}
		at := s.opts.Cluster.LatestRepair(t.id)
		renew := func(file *manifestFile) { file.Loss.Add(Loss{StaleAt: at, AcceptedAt: at}) }
		if err := t.updateLoss(ctx, renew); err != nil {
			return err
		}
	}

	if err := s.opts.FS.Remove(s.opts.rollbackPath()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("store: end the rollback: %w", err)
	}
	if err := s.opts.FS.SyncDir(s.opts.DataDir); err != nil {
		return fmt.Errorf("store: end the rollback: %w", err)
	}
	s.rollback.Store(nil)
	return nil
}

// loadRollback reads the Rollback, if there is one. A corrupt file counts as the kind that serves less.
func (s *Store) loadRollback() error {
	body, err := rollbackEnvelope.Read(s.opts.FS, s.opts.rollbackPath())
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err == nil && Rollback(body) == RollbackAccepted:
		s.rollback.Store(new(RollbackAccepted))
	case err == nil || errors.Is(err, vfs.ErrCorrupt):
		s.rollback.Store(new(RollbackStale))
	default:
		return fmt.Errorf("store: read the record of a rollback: %w", err)
	}
	return nil
}

// extendRollback applies the store's Rollback, if it has one, to the tables that have no record of it. It must precede
// their first read. The caller holds schemaMutex, or the store is being opened.
func (s *Store) extendRollback(ctx context.Context, tables []*table) error {
	kind := s.rollback.Load()
	if kind == nil {
		return nil
	}

	for _, t := range tables {
		// A loss that an operator has accepted since stays accepted.
		if !t.isUserTable() || t.health.currentLoss().AwaitsRepair() {
			continue
		}
		if err := t.recordRollback(ctx, *kind); err != nil {
			return err
		}
	}
	return nil
}

func (t *table) recordRollback(ctx context.Context, kind Rollback) error {
	if !t.store.opts.Cluster.HasOtherReplicas(t.def.Load()) {
		return nil // no repair could bring anything back
	}

	lost := t.staleEverywhere()
	if kind == RollbackAccepted {
		lost = t.acceptedIn([]token.Range{token.Whole()})
	}
	return t.updateLoss(ctx, func(file *manifestFile) { file.Loss.Add(lost) })
}
