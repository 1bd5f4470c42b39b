package gossip

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"helenus/agent/network/wire"
)

// ParseKey parses a key file: 16, 24 or 32 bytes in base64, with optional white space around them. Its errors never
// include the file's contents.
func ParseKey(text []byte) ([]byte, error) {
	key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(string(text)))
	if err != nil {
		return nil, errors.New("not base64; want 16, 24 or 32 bytes in base64, as `openssl rand -base64 32` generates")
	}
	return key, checkKey(key)
}

func checkKey(key []byte) error {
	switch len(key) {
	case 16, 24, 32:
		return nil
	}
	return fmt.Errorf("the key has %d bytes; want 16, 24 or 32", len(key))
}

// KeyID returns the fingerprint of a key that nodes exchange in the handshake, so that nodes that could not decrypt
// each other's gossip do not form one cluster.
func KeyID(key []byte) (id wire.KeyID) {
	if len(key) > 0 {
		mac := hmac.New(sha256.New, key)
		_, _ = mac.Write([]byte("helenus gossip key id")) // never fails
		copy(id[:], mac.Sum(nil))
	}
	return id
}
