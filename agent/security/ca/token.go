package ca

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// Token is a join token. Its secret is the seed of a signing key, of which the cluster stores only the public key. The
// holder proves possession by signing a value that is unique to the TLS connection, so the secret is never sent, and a
// recorded request is useless on any other connection.
type Token struct {
	secret [16]byte
	ca     [sha256.Size]byte // the fingerprint of the cluster's CA certificate
}

const tokenPrefix = "helenus1"

// String returns the form that operators copy. It contains the secret.
func (t Token) String() string { return fmt.Sprintf("%s-%x-%x", tokenPrefix, t.secret, t.ca) }

// ParseToken is the inverse of Token.String. Its error does not repeat the text.
func ParseToken(text string) (t Token, err error) {
	parts := strings.Split(strings.TrimSpace(text), "-")
	if len(parts) == 3 && parts[0] == tokenPrefix {
		secret, err1 := hex.DecodeString(parts[1])
		ca, err2 := hex.DecodeString(parts[2])
		if err1 == nil && err2 == nil && len(secret) == len(t.secret) && len(ca) == len(t.ca) {
			return Token{[16]byte(secret), [sha256.Size]byte(ca)}, nil
		}
	}
	return t, errors.New("the join token is malformed or incomplete; copy all of it from the output of " +
		"`ctl join-token create`")
}

func (t Token) signingKey() ed25519.PrivateKey {
	seed := sha256.Sum256(append([]byte("helenus join token"), t.secret[:]...))
	return ed25519.NewKeyFromSeed(seed[:])
}

func (t Token) publicKey() []byte { return t.signingKey().Public().(ed25519.PublicKey) }

// tokenHash names a token without revealing its public key, which only the holder and the cluster know.
type tokenHash [sha256.Size]byte

func hashToken(publicKey []byte) tokenHash { return sha256.Sum256(publicKey) }

// id returns the name under which a token is listed, logged and revoked.
func (h tokenHash) id() string { return hex.EncodeToString(h[:6]) }

// memberProof shows the joining node that the other end of its connection knows the token's public key. The CA's
// signature alone is not enough for that, because a removed node may have the CA's key.
func memberProof(publicKey, challenge []byte) []byte {
	mac := hmac.New(sha256.New, publicKey)
	mac.Write(challenge)
	return mac.Sum(nil)
}
