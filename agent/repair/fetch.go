package repair

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"

	"helenus/internal/field"
)

// Replicas in other datacenters are first asked for the digest of a page, and for its rows only if no other replica has
// returned the same bytes. The digest is computed from the very response that it replaces, so the merge gets exactly
// what it would get without digests. Earlier hashes must never serve that purpose: a client's read may have repaired
// one replica since, and replicas that had the same hashes would then seem to lack nothing.

// page is a replica's response to a rowsRequest. Replicas with equal responses may share one, so it is immutable.
type page struct {
	done    uint64 // see rowsResponse
	rows    []byte
	partial partialRows
	digest  pageDigest
}

// pageDigest is the SHA-256 hash of a whole rowsResponse.
type pageDigest [sha256.Size]byte

func digestOf(done uint64, data []byte) pageDigest {
	h := sha256.New()
	h.Write(binary.BigEndian.AppendUint64(nil, done))
	h.Write(data)
	return pageDigest(h.Sum(nil))
}

// splitByDistance divides replicas by whether they are in this node's datacenter.
func (se *session) splitByDistance(replicas []int) (near, far []int) {
	state := se.repairs.opts.Metadata.State()
	self := state.Node(se.repairs.opts.Self)
	for _, i := range replicas {
		if n := state.Node(se.to[i].ID); n != nil && self != nil && n.Datacenter == self.Datacenter {
			near = append(near, i)
		} else {
			far = append(far, i)
		}
	}
	return near, far
}

// readPages returns the responses of some replicas to one request, indexed like se.to. It usually takes one round trip,
// and at most three.
func (se *session) readPages(ctx context.Context, q *rowsRequest, replicas []int) ([]*page, error) {
	pages, digests := make([]*page, len(se.to)), make([]pageDigest, len(se.to))
	// read asks some replicas for their rows, and others for their digests. It then gives the pages that it has to all
	// replicas with those digests.
	read := func(forRows, forDigest []int) error {
		err := inParallel(len(forRows)+len(forDigest), func(k int) (err error) {
			if k < len(forRows) {
				i := forRows[k]
				pages[i], err = se.fetchPage(ctx, i, q)
				return se.failed(i, err)
			}
			i := forDigest[k-len(forRows)]
			digests[i], err = se.fetchDigest(ctx, i, *q)
			return se.failed(i, err)
		})
		if err != nil {
			return err
		}
		for _, i := range replicas {
			same := slices.IndexFunc(pages, func(p *page) bool { return p != nil && p.digest == digests[i] })
			if pages[i] == nil && same >= 0 {
				pages[i] = pages[same]
			}
		}
		return nil
	}
	hasPage := func(i int) bool { return pages[i] != nil }

	near, far := se.splitByDistance(replicas)
	if len(near) == 0 {
		near, far = far[:1], far[1:]
	}
	if err := read(near, far); err != nil {
		return nil, err
	}
	var onePerDigest []int
	for _, i := range far {
		if !hasPage(i) && !slices.ContainsFunc(onePerDigest, func(j int) bool { return digests[j] == digests[i] }) {
			onePerDigest = append(onePerDigest, i)
		}
	}
	if err := read(onePerDigest, nil); err != nil {
		return nil, err
	}
	// A replica may have received writes since its digest. Its rows then do not stand for the others with that digest.
	return pages, read(slices.DeleteFunc(far, hasPage), nil)
}

func (se *session) fetchDigest(ctx context.Context, at int, q rowsRequest) (pageDigest, error) {
	q.DigestOnly = true
	var a rowsResponse
	if err := ask(ctx, se.repairs, se.to[at], verbRows, &q, &a); err != nil {
		return pageDigest{}, err
	}
	if len(a.Data) != sha256.Size {
		return pageDigest{}, errors.New("response has a digest of the wrong size")
	}
	return pageDigest(a.Data), nil
}

// responseBytesMax bounds the pieces of one response together.
const responseBytesMax = 1 << 30

// fetchPage requests rows, and joins the pieces of the response.
func (se *session) fetchPage(ctx context.Context, at int, q *rowsRequest) (*page, error) {
	var a rowsResponse
	if err := ask(ctx, se.repairs, se.to[at], verbRows, q, &a); err != nil {
		return nil, err
	}
	for next := *q; len(a.ResponseID) > 0; {
		var piece rowsResponse
		next.ResponseID = a.ResponseID
		next.Offset = uint64(len(a.Data))
		switch err := ask(ctx, se.repairs, se.to[at], verbRows, &next, &piece); {
		case err != nil:
			return nil, err
		case len(piece.Data) == 0:
			return nil, field.ErrShort
		case len(a.Data)+len(piece.Data) > responseBytesMax:
			return nil, errors.New("a row is larger than 1 GiB: delete it, or some of its collection elements")
		}
		a.ResponseID = piece.ResponseID
		a.Data = append(a.Data, piece.Data...)
	}
	rows, partial, err := cutPartialRows(a.Data)
	if err != nil {
		return nil, err
	}
	p := &page{done: a.Done, rows: rows, partial: partial, digest: digestOf(a.Done, a.Data)}
	se.repairs.stats.FetchedBytes.Add(int64(len(rows)))

	se.mu.Lock()
	defer se.mu.Unlock()
	se.result.ReadBytes += int64(len(rows))
	return p, nil
}
