package pki

import (
	"crypto/tls"
	"regexp"
	"strconv"
	"strings"
)

// offerListedMax limits how many cipher suites or versions DescribeHandshakeError names. A client can offer thousands.
const offerListedMax = 12

// refusedOffer matches the errors of crypto/tls that list a client's offer as hexadecimal numbers. They have no type.
var refusedOffer = regexp.MustCompile(
	`^tls: (no cipher suite supported.*offered|client offered only unsupported versions): \[([0-9a-f ]*)\]$`)

// DescribeHandshakeError returns the text of a server's handshake error. If the two sides have no cipher suite or
// protocol version in common, it has the names of those that the client has offered, as a client's settings spell them.
func DescribeHandshakeError(err error) string {
	match := refusedOffer.FindStringSubmatch(err.Error())
	if match == nil {
		return err.Error()
	}

	if strings.HasSuffix(match[1], "versions") {
		return "no common TLS version; the client offered " + namesOf(match[2], VersionName) +
			"; enable TLSv1.3 in the client, or see accepted_protocols"
	}
	return "no common cipher suite; the client offered " + namesOf(match[2], tls.CipherSuiteName) +
		"; enable TLS_AES_128_GCM_SHA256 in the client, for Spark in spark.cassandra.connection.ssl.enabledAlgorithms"
}

// VersionName returns the Java name of a TLS version, such as TLSv1.3.
func VersionName(version uint16) string {
	return strings.TrimSuffix(strings.Replace(tls.VersionName(version), " ", "v", 1), ".0")
}

func namesOf(numbers string, name func(uint16) string) string {
	const renegotiationSignal = 0xff // Java lists it among the cipher suites

	var names []string
	for number := range strings.FieldsSeq(numbers) {
		if len(names) == offerListedMax {
			return strings.Join(names, ", ") + " and more"
		}
		if id, err := strconv.ParseUint(number, 16, 16); err == nil && id != renegotiationSignal {
			names = append(names, name(uint16(id)))
		}
	}
	if len(names) == 0 {
		return "none"
	}
	return strings.Join(names, ", ")
}
