package ec2

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"time"

	"helenus/agent/job"
	"helenus/agent/security/ca"
	"helenus/cloud"
	"helenus/internal/meta"
	"helenus/internal/ring"
)

// entry is the cluster's object in the bucket; see FORMAT.md. It is first a founder's claim, and becomes
// open when the cluster exists. Every write is conditional, and an open entry never becomes a claim again.
type entry struct {
	Version int `json:"version"`
	// A claim has the founder's instance and host ID.
	Region   string `json:"region,omitempty"`
	Instance string `json:"instance,omitempty"`
	Host     string `json:"host,omitempty"`
	// An open entry has the rest.
	ClusterID string   `json:"cluster_id,omitempty"`
	Token     string   `json:"token,omitempty"` // the standing join token, which includes the CA's fingerprint
	Members   []string `json:"members,omitempty"`
	Hosts     []string `json:"hosts,omitempty"` // the nodes whose volumes a new instance may attach
}

const (
	entryVersion = 1
	membersMax   = 32 // in an entry
	// recheckInterval is how often the leader reads an entry that it has no reason to change.
	recheckInterval = time.Minute
)

func entryKey(cluster string) string { return "helenus/" + cluster + "/cluster.json" }

func (e entry) isOpen() bool { return e.ClusterID != "" }

func (e entry) encode() []byte {
	e.Version = entryVersion
	data, _ := json.Marshal(e) // strings cannot fail
	return data
}

// readEntry returns the cluster's entry. The object's Version is empty if there is none.
func readEntry(ctx context.Context, aws Cloud, cluster string) (e entry, o cloud.Object, err error) {
	if o, err = aws.Get(ctx, entryKey(cluster)); err != nil || o.Version == "" {
		return e, o, err
	}
	// The parser's error is left out, because it may quote the token.
	parsed := json.Unmarshal(o.Data, &e) == nil && e.Version == entryVersion
	if !parsed || (!e.isOpen() && e.Instance == "") {
		return e, o, fmt.Errorf("cannot parse %s in the bucket; it is corrupt, or from a newer release",
			entryKey(cluster))
	}
	return e, o, nil
}

// publisher keeps the entry current. It runs on the leader.
type publisher struct {
	*Fleet
	token   ca.Token // kept, so that a bucket that refuses writes does not cause a new token at each attempt
	written []byte   // the entry as it was at checked
	checked time.Time
}

func (p *publisher) step(ctx context.Context, s *meta.State) error {
	if p.token.IsStanding(s.Security) && bytes.Equal(p.written, p.wanted(s)) &&
		time.Since(p.checked) < recheckInterval {
		return nil
	}

	e, stored, err := readEntry(ctx, p.opts.Cloud, p.opts.Cluster)
	if err != nil {
		return err
	}
	ours := e.ClusterID == hex.EncodeToString(s.ClusterID[:]) || (!e.isOpen() && meta.FindNode(s, e.Host) != nil)
	if stored.Version != "" && !ours {
		return fmt.Errorf("%s in the bucket belongs to another cluster with the same name; stop one of the two, and "+
			"delete the object if it is that of the stopped one", entryKey(p.opts.Cluster))
	}

	if token, err := ca.ParseToken(e.Token); err == nil && token.IsStanding(s.Security) {
		p.token = token
	} else if !p.token.IsStanding(s.Security) || (p.written != nil && stored.Version == "") {
		// Deleting the object is how an operator rotates the token.
		p.token, err = p.opts.Keeper.NewStandingToken(ctx)
		if err != nil {
			return err
		}
		p.opts.Log.Info("created a new join token for EC2 instances")
	}

	wanted := p.wanted(s)
	p.written = nil
	if !bytes.Equal(stored.Data, wanted) {
		next := cloud.Object{Data: wanted, Version: stored.Version}
		if err := p.opts.Cloud.Put(ctx, entryKey(p.opts.Cluster), next); err != nil {
			return err
		}
	}

	err = p.record.Update(ctx, func(_ *struct{}, c *progress) error {
		if c.Open {
			return job.ErrUnchanged
		}
		c.Open = true
		return nil
	})
	if err == nil {
		p.written, p.checked = wanted, time.Now()
	}
	return err
}

func (p *publisher) wanted(s *meta.State) []byte {
	e := entry{ClusterID: hex.EncodeToString(s.ClusterID[:]), Token: p.token.String()}
	for _, n := range s.Nodes {
		if n.State == ring.Normal && len(e.Members) < membersMax {
			e.Members = append(e.Members, n.Broadcast.String())
		}
	}
	e.Hosts = resumable(s)
	return e.encode()
}
