package auth

import (
	"bytes"
	"crypto/cipher"

	"golang.org/x/crypto/chacha20poly1305"

	"helenus"
	"helenus/internal/assert"
	"helenus/internal/meta"
)

// A paging state contains the primary key of the last row. If that key has masked columns, the state is sealed with
// XChaCha20-Poly1305 under meta.State.PagingKey, so that any node can continue from it but the client can neither read
// nor forge it. A sealed state is a random nonce followed by the ciphertext. The plaintext is padded with the byte 0x01
// followed by zeros, since the length of a value is also worth hiding.

// sealedBlockBytes is the length to whose multiples a paging state is padded.
const sealedBlockBytes = 128

// SealPagingState appends the encrypted state to dst. It can be opened only for the same table.
func (g *Guard) SealPagingState(dst, state []byte, table [16]byte) ([]byte, error) {
	aead, err := g.pagingCipher()
	if err != nil {
		return nil, err
	}
	padded := make([]byte, (len(state)/sealedBlockBytes+1)*sealedBlockBytes)
	padded[copy(padded, state)] = 1
	nonce := make([]byte, aead.NonceSize())
	g.opts.Rand(nonce)
	return aead.Seal(append(dst, nonce...), nonce, padded, table[:]), nil
}

// OpenPagingState is the inverse of SealPagingState. It returns nil if sealed is not authentic.
func (g *Guard) OpenPagingState(sealed []byte, table [16]byte) ([]byte, error) {
	aead, err := g.pagingCipher()
	if err != nil || len(sealed) < aead.NonceSize() {
		return nil, err
	}
	padded, _ := aead.Open(nil, sealed[:aead.NonceSize()], sealed[aead.NonceSize():], table[:]) // nil on failure
	return bytes.TrimSuffix(bytes.TrimRight(padded, "\x00"), []byte{1}), nil
}

func (g *Guard) pagingCipher() (cipher.AEAD, error) {
	key := g.opts.States.State().PagingKey
	if key == (meta.PagingKey{}) {
		return nil, helenus.Errorf(helenus.CodeOverloaded, "Cannot page through masked primary keys yet: the cluster "+
			"creates the key for their paging states once a majority of the metadata voters is up")
	}
	aead, err := chacha20poly1305.NewX(key[:])
	assert.That(err == nil, "auth: %v", err)
	return aead, nil
}
