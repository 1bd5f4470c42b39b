package cluster

import (
	"context"
	"errors"

	"helenus/agent/cluster/catalog"
	"helenus/agent/cluster/metalog"
	"helenus/agent/network"
	"helenus/agent/platform"
)

// Inspect is like Open for helenus-agent recover. It writes nothing and contacts no peer, and the node's data may be
// stale or corrupt. The result has no Clock, and its Log is from metalog.Inspect. Network is nil if the node cannot
// authenticate; the second result then says why.
func Inspect(r *platform.Resources, setup Setup) (m *Member, unauthenticated, err error) {
	m = &Member{Setup: setup, Applied: &catalog.Published{}, resources: r}
	options, err := m.logOptions()
	if err != nil {
		return nil, nil, err
	}
	if id := m.Credentials.Identity; id != nil {
		options.OnState = id.Follow
	}

	m.Log, err = metalog.Inspect(r.FS, options)
	if err != nil {
		return nil, nil, err
	}
	if err := m.openLineage(true); err != nil {
		return nil, nil, err
	}
	if err := m.Credentials.Start(m.Log); err != nil {
		return m, err, nil
	}

	m.Network = network.New(r, m.networkOptions())
	return m, nil, nil
}

// Reopen makes an inspected Member writable, so that the store can be opened. If a Survey is given, the node first
// replaces its metadata with the other members' copy. The caller must call Close, also after an error.
func (m *Member) Reopen(ctx context.Context, adopt *metalog.Survey) error {
	inspected := m.Log
	if err := m.openLog(); err != nil {
		m.Log = inspected
		return err
	}

	if adopt != nil {
		if err := m.Log.Adopt(ctx, adopt); err != nil {
			return err
		}
	}
	if err := m.Log.Corruption(); err != nil {
		return errors.Join(errors.New("the metadata has changed since it was inspected"), err)
	}
	return m.openClock()
}
