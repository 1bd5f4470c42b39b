package replica

import (
	"bytes"
	"time"

	"helenus/internal/cql/types"
	"helenus/store/matview"
)

func (v *viewedWrite) mutationBytes() int       { return len(v.write.Mutation) }
func (v *viewedWrite) startDeadline() time.Time { return v.deadline }

// formGroup takes over the waiting writes that can be applied with this one.
func (v *viewedWrite) formGroup() {
	if v.key == nil {
		return
	}
	q := &v.replica.partitionLocks.queues[v.queues[0]]
	followers, deadline := takeFollowers(q, v, v.replica.opts.Store.MutationBytesMax(), v.canLead)
	if len(followers) == 0 {
		return
	}

	v.deadline = deadline
	v.members = append(v.members, followers...)
	feeds := make([]*matview.Feed, len(followers))
	for i, o := range followers {
		feeds[i] = o.parts[0].feed
	}
	v.parts[0].feed.Join(feeds)
}

// canLead reports whether o would take the same steps as v. Only the leader of a group checks that its views are
// current, compares itself with streamed SSTables, and is admitted to a full disk.
func (v *viewedWrite) canLead(o *viewedWrite) bool {
	if o.key == nil || !bytes.Equal(o.key, v.key) {
		return false
	}
	sameViews := o.state == v.state && o.parts[0].views[0] == v.parts[0].views[0]
	samePriority := o.write.Priority == v.write.Priority && o.update.Priority == v.update.Priority
	return sameViews && samePriority && o.write.streamed == v.write.streamed
}

// groupBytes returns an upper bound of the size of a mutation with the updates of all members.
func (v *viewedWrite) groupBytes() int {
	size := types.UnsignedVIntMax
	for _, o := range v.members {
		size += o.mutationBytes()
	}
	return size
}
