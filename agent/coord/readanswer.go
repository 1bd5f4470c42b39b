package coord

// replicaResponse is the state of one replica that was asked to read.
type replicaResponse struct {
	waiting     bool // it has not responded yet
	expectsData bool // it was asked for data, not just a digest
	hasData     bool // its data has arrived
	hasDigest   bool // its digest has arrived
	digest      [16]byte
	failed      bool
	overloaded  bool
	reason      uint16
}

// readState says what a read should do, given the responses that it has so far.
type readState uint8

const (
	undecided readState = iota // wait for more responses
	agreed                     // enough have responded, with matching digests or all with data
	differing                  // enough have responded, but their digests differ; request data from all
	tooFew                     // too few replicas can still respond
)

// evaluateResponses evaluates the responses so far. If full is set, only responses with data count. Otherwise data from
// one replica and digests from the others suffice. speaker is the index of the replica whose data represents all
// replicas, or -1 if there is none.
func evaluateResponses(answers []replicaResponse, blockFor int, full bool) (state readState, speaker int) {
	answered := 0
	waiting := 0
	dataComes := false
	equal := true
	speaker = -1
	var sum *[16]byte

	for i := range answers {
		o := &answers[i]
		// After a mismatch, a replica whose digest is outstanding is slow and needs another round trip. If it counted,
		// the read would wait for it instead of asking a spare replica for data.
		if o.waiting && (o.expectsData || !full) {
			waiting++
			dataComes = dataComes || o.expectsData
		}

		// After a mismatch only data counts. A replica that has sent just a digest adds nothing to the merge, and may
		// be the only one with the newest write.
		if !o.hasData && (full || !o.hasDigest) {
			continue
		}
		answered++
		if o.hasData && speaker < 0 {
			speaker = i
		}
		if o.hasDigest {
			equal = equal && (sum == nil || *sum == o.digest)
			sum = &o.digest
		}
	}

	switch {
	case answered+waiting < blockFor:
		return tooFew, -1
	case answered < blockFor:
		return undecided, -1
	case full:
		return agreed, -1
	case !equal:
		return differing, -1
	case speaker >= 0:
		return agreed, speaker
	case dataComes:
		return undecided, -1
	}
	// The digests agree, but no replica is going to send the rows. Treating this as a mismatch requests them.
	return differing, -1
}
