package coord

import (
	"strings"
	"testing"

	"helenus"
	"helenus/agent/paxos"
)

// A commit is larger than the record of its round. A round that replicas could accept but not apply would block its
// partition and every repair of it.
func TestRoundNearMutationLimit(t *testing.T) {
	for _, carriedBytes := range []int{0, 200 << 10} {
		run(t, three, func(c *nodes) {
			limit := c.all[0].store.MutationBytesMax()
			for k := range 10 {
				if carriedBytes > 0 {
					c.sendTo(1, paxos.VerbProposal, c.acceptAt(0, k, strings.Repeat("1", carriedBytes)))
				}
				size := limit - carriedBytes - 40*k
				err := c.insertRow(0, k, 2, size, helenus.Quorum)
				code, _ := codeOf(err)
				isRefused := carriedBytes == 0 && code == helenus.CodeInvalid
				if err != nil && !isRefused {
					c.Errorf("a write of %d bytes after a round of %d: %v", size, carriedBytes, err)
				}
				if err := c.all[0].coord.Finish(c.table("ks"), keyBytes(k)); err != nil {
					c.Errorf("a repair after %d and %d bytes: %v", carriedBytes, size, err)
				}
				if err := c.insertRow(0, k, 3, 1, helenus.Quorum); err != nil {
					c.Errorf("a small write after %d and %d bytes: %v", carriedBytes, size, err)
				}
			}
		})
	}
}
