package meta

import (
	"fmt"

	"helenus/internal/ring"
)

// OwnerChangeError is returned for a change that would give a keyspace with tables other replicas without a movement.
// Reads would miss the existing rows on the new replicas, and a later cleanup would delete their last copies.
type OwnerChangeError struct{ Keyspace string }

func (e *OwnerChangeError) Error() string {
	return fmt.Sprintf("keyspace %s would get new replicas without its existing rows", e.Keyspace)
}

// checkOwners returns an OwnerChangeError if next, the successor of s, has other replicas for a user table although no
// movement has begun, advanced or ended. System keyspaces are exempt, because their data can be recreated.
func (s *State) checkOwners(next *State) error {
	if next.Movement != s.Movement {
		return nil
	}
	compared := map[[2]*ring.Placement]bool{} // keyspaces share their placements
	for _, ks := range s.Schema.Sorted() {
		was := s.Placement(ks.Name)
		is := next.Placement(ks.Name)
		pair := [2]*ring.Placement{was, is}
		if was == is || compared[pair] || len(ks.Tables) == 0 || IsSystemKeyspace(ks.Name) {
			continue
		}
		if replicasDiffer(was, is) {
			return &OwnerChangeError{ks.Name}
		}
		compared[pair] = true
	}
	return nil
}
