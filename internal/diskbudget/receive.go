package diskbudget

// This file has the rule for SSTables that a node receives. The checks before a movement, its dry run and its streams
// all apply it to the same size: what the data takes in the SSTables of its sources.

// KeptBytes returns how much must stay free once a node has received some bytes with a priority, which is AddsData or
// Replaces. keptNow is the second result of Total. The headroom grows with the data.
func KeptBytes(p Priority, receivedBytes, keptNow int64) int64 {
	if p == Replaces {
		return keptNow
	}
	return keptNow + DeleteShare(max(receivedBytes, 0))
}

// dataPerSliver is the least data of a node per byte of a sliver. A sliver takes a tenth of the part for deletes.
const dataPerSliver = 10 * dataPerDeleteShare

// IsSliver reports whether all that a node receives in a movement is so little that it may use the headroom, as the
// copy of a replacement does. A move that relieves full nodes of a large keyspace often gives them a range of a small
// one with other replicas. The planner's samples are too coarse to show that, so the move would wait for ever.
func IsSliver(receivedBytes, dataBytes int64) bool { return receivedBytes <= dataBytes/dataPerSliver }

// MarginBytes returns how much more must be free before a movement that an operator can postpone. Its sources take
// writes and compact between the check and the streams, so a movement that barely fits could wait for space for ever.
func MarginBytes(receivedBytes int64) int64 { return receivedBytes / 10 }

// AdvisedBytes returns the size of a disk to advise for some received bytes, which just fit on one of leastBytes. On
// that disk the rows in which the sources differ would stop the streams, and a replacement could accept no deletes.
func AdvisedBytes(leastBytes, receivedBytes int64) int64 {
	return leastBytes + MarginBytes(receivedBytes)
}
