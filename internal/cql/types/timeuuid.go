package types

import "encoding/binary"

// uuidEpochMicros is the epoch of version 1 UUIDs, the start of the Gregorian calendar.
const uuidEpochMicros = -12219292800000000

// firstClockNode and lastClockNode are the low 64 bits of the smallest and the largest timeuuid with a given time.
// Cassandra compares these bytes as signed, so 0x80 is the smallest byte and 0x7f the largest.
const (
	firstClockNode = 0x8080808080808080
	lastClockNode  = 0x7f7f7f7f7f7f7f7f
)

func timeUUID(ticks, clockNode uint64) (id [16]byte) {
	hi := ticks<<32 | ticks>>32&0xffff<<16 | 1<<12 | ticks>>48&0xfff
	binary.BigEndian.PutUint64(id[:], hi)
	binary.BigEndian.PutUint64(id[8:], clockNode)
	return id
}

// ticksOf converts microseconds since 1970 to the time of a version 1 UUID, which counts 100 ns steps since
// uuidEpochMicros.
func ticksOf(micros int64) uint64 { return uint64(micros-uuidEpochMicros) * 10 }

// TimeUUIDFromMicros returns a version 1 UUID for a time in microseconds since 1970. node supplies the low 8 bytes,
// except for the two variant bits in node[0].
func TimeUUIDFromMicros(micros int64, node [8]byte) [16]byte {
	node[0] = node[0]&0x3f | 0x80
	return timeUUID(ticksOf(micros), binary.BigEndian.Uint64(node[:]))
}

// TimeUUIDMicros returns the time in a version 1 UUID, in microseconds since 1970.
func TimeUUIDMicros(id [16]byte) int64 {
	hi := binary.BigEndian.Uint64(id[:])
	ticks := hi>>32 | hi>>16&0xffff<<32 | hi&0xfff<<48
	return int64(ticks/10) + uuidEpochMicros
}

// MinTimeUUID returns the smallest timeuuid of a millisecond.
func MinTimeUUID(millis int64) [16]byte { return timeUUID(ticksOf(millis*1000), firstClockNode) }

// MaxTimeUUID returns the largest timeuuid of a millisecond.
func MaxTimeUUID(millis int64) [16]byte {
	return timeUUID(ticksOf(millis*1000)+9999, lastClockNode)
}
