package wire

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"net"
	"time"
)

// CassandraRemedy follows the address of a node for which IsCassandra is true.
const CassandraRemedy = "is an Apache Cassandra node, and Helenus cannot join a Cassandra cluster; create a separate " +
	"cluster and copy the data with `ctl migrate`, see docs/operations/from-cassandra.md"

const (
	cassandraProbeTimeout = 2 * time.Second
	// The range of plausible versions of Cassandra's internode protocol. Release 2.0 has version 7, and 5.0 has 13.
	cassandraVersionMin = 7
	cassandraVersionMax = 63
)

// IsCassandra reports whether address is the storage port of Apache Cassandra. Cassandra closes a connection of another
// protocol without a response, so this opens a new one, and begins Cassandra's own handshake. Call it only after a
// handshake has failed, because a Helenus node logs the attempt as a protocol error.
func IsCassandra(ctx context.Context, dial func(context.Context, string) (net.Conn, error), address string) bool {
	ctx, cancel := context.WithTimeout(ctx, cassandraProbeTimeout)
	defer cancel()
	conn, err := dial(ctx, address)
	if err != nil {
		return false
	}
	defer func() { _ = conn.Close() }() // the exchange is over
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	if _, err := conn.Write(cassandraInitiate()); err != nil {
		return false
	}
	var highestVersion uint32
	if err := binary.Read(conn, binary.BigEndian, &highestVersion); err != nil {
		return false
	}
	return cassandraVersionMin <= highestVersion && highestVersion <= cassandraVersionMax
}

// cassandraInitiate returns the first message of Cassandra's handshake; see HandshakeProtocol.Initiate in its source.
// It offers only a version that does not exist. Cassandra therefore responds with its own version and closes the
// connection, and does not take this node for a peer.
func cassandraInitiate() []byte {
	const noSuchVersion = 127
	message := []byte{
		0xCA, 0x55, 0x2D, 0xFA, // the magic number
		noSuchVersion, noSuchVersion, noSuchVersion, // the highest, lowest and preferred version
		1,                   // the kind of connection: urgent messages
		6, 0, 0, 0, 0, 0, 0, // the length of the sender's address, and the address 0.0.0.0:0
	}
	checksumSeed := crc32.ChecksumIEEE([]byte{0xFA, 0x2D, 0x55, 0xCA})
	return binary.BigEndian.AppendUint32(message, crc32.Update(checksumSeed, crc32.IEEETable, message))
}
