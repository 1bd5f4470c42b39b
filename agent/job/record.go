package job

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"helenus/internal/meta"
	"helenus/internal/pause"
)

// Record is the request and the cursor of one kind of cluster job. Both are stored as JSON in the metadata (meta.Job),
// so any node can read or change them, and a new leader resumes where the old one stopped.
type Record[Request, Cursor any] struct {
	Kind     string
	Metadata meta.Committer
	// Overwrite makes Update start from zero values if the stored job cannot be decoded, instead of failing.
	Overwrite bool
	// Planned makes Update call edit again if the replicas or the voters have changed before its result is committed.
	Planned bool
}

// ErrUnchanged is returned by an edit function to make Update succeed without writing.
var ErrUnchanged = errors.New("job: unchanged")

// conflictDelay is how long Update waits, after a possible conflict, for the other writer's change to reach this node.
const conflictDelay = 500 * time.Millisecond

// Load decodes the job in s. It returns zero values if there has never been one. It uses only the field Kind.
func (r Record[Request, Cursor]) Load(s *meta.State) (request Request, cursor Cursor, err error) {
	j := s.Job(r.Kind)
	if j == nil {
		return request, cursor, nil
	}
	if err = errors.Join(json.Unmarshal([]byte(j.Request), &request),
		json.Unmarshal([]byte(j.Cursor), &cursor)); err != nil {
		err = fmt.Errorf("cannot decode the %s job in the metadata: %w", r.Kind, err)
	}
	return request, cursor, err
}

// Update applies edit to the latest request and cursor, and stores the result by compare-and-set. If another writer
// got there first, edit is called again with the new values. An error from edit aborts the update.
func (r Record[Request, Cursor]) Update(ctx context.Context, edit func(*Request, *Cursor) error) error {
	for {
		s := r.Metadata.State()
		request, cursor, err := r.Load(s)
		if err != nil && r.Overwrite {
			request = *new(Request)
			cursor = *new(Cursor)
			err = nil
		}

		if err == nil {
			err = edit(&request, &cursor)
		}
		if errors.Is(err, ErrUnchanged) {
			return nil
		} else if err != nil {
			return err
		}

		requestJSON, requestErr := json.Marshal(request)
		cursorJSON, cursorErr := json.Marshal(cursor)
		if err := errors.Join(requestErr, cursorErr); err != nil {
			return fmt.Errorf("cannot encode the %s job: %w", r.Kind, err)
		}

		next := meta.Job{Kind: r.Kind, Request: string(requestJSON), Cursor: string(cursorJSON)}
		var change meta.Change = meta.SetJob{Job: next, Was: r.version(s)}
		if r.Planned {
			change = s.VotersChecked(s.Planned(change))
		}

		if _, err = r.Metadata.Commit(ctx, change); err == nil {
			return nil
		}
		if !pause.For(ctx, conflictDelay) || !r.isOutdated(s) {
			return err
		}
	}
}

// isOutdated reports whether an edit that was based on s has to be repeated.
func (r Record[Request, Cursor]) isOutdated(s *meta.State) bool {
	latest := r.Metadata.State()
	if r.version(latest) != r.version(s) {
		return true
	}
	return r.Planned && (latest.PlanOutdated(s.Epoch) || latest.Group != s.Group)
}

func (r Record[Request, Cursor]) version(s *meta.State) meta.Epoch {
	if j := s.Job(r.Kind); j != nil {
		return j.Changed
	}
	return 0
}
