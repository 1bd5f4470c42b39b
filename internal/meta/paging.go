package meta

// PagingKey is the secret with which all nodes encrypt the paging states that contain masked values.
type PagingKey [32]byte

// InitPagingKey sets State.PagingKey unless it is already set, so every node can propose it.
type InitPagingKey struct {
	Key PagingKey // random, chosen by the proposer
}

// Kind implements Change.
func (InitPagingKey) Kind() string { return "init_paging_key" }

func (k InitPagingKey) apply(s *State) (*State, error) {
	if s.PagingKey != (PagingKey{}) {
		return s, nil
	}
	n := s.clone()
	n.PagingKey = k.Key
	return n, nil
}
