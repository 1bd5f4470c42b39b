// Package bucket stores immutable, named objects outside the cluster, for backups.
//
// Bucket is the interface, and URL says where a bucket is. Dir implements it with a directory, and package awsapi with
// S3. Checked and Counted wrap any implementation. Recipients and Keys encrypt and decrypt the content of objects.
package bucket

import (
	"context"
	"errors"
	"io"
)

// Bucket is a set of objects. Names are slash-separated and relative to the bucket's URL. No element of a name starts
// with a dot, and no name is also a directory of other names. A prefix is empty or ends in a slash.
//
// A Bucket is safe for concurrent use, also by several processes. Reads and listings see all completed writes.
type Bucket interface {
	// Put creates an object with the content of r, atomically and durably. If r fails, no object is created.
	//
	// Without the option Replacing, Put never overwrites an object: it fails with ErrExists. After any failure of the
	// store, the object may have been created all the same. That includes ErrExists, because a request is repeated if
	// its response is lost.
	Put(ctx context.Context, name string, r io.Reader, options ...PutOption) error
	// Get opens an object, or fails with ErrNotFound or ErrArchived. ctx also applies to the reads.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// Probe fails as Get would, but does not download the object.
	Probe(ctx context.Context, name string) error
	// List calls visit for each object at any depth below prefix whose name sorts after the name after, in bytewise
	// order. It stops at the first error of visit and returns it. visit may call the other methods.
	//
	// Some stores, such as SeaweedFS, sort each element of a name by itself. The order is the same in all stores unless
	// a directory "a" has a sibling such as "a-b" or "a.b", so avoid such names.
	List(ctx context.Context, prefix, after string, visit func(Object) error) error
	// Dirs returns the sorted names, without slashes, of the directories directly below prefix. It may include
	// directories whose objects have all been deleted.
	Dirs(ctx context.Context, prefix string) ([]string, error)
	// Delete removes an object, if it exists.
	Delete(ctx context.Context, name string) error
}

// Object is an entry of a listing.
type Object struct {
	Name string // the whole name, including the prefix that was listed
	Size int64
	// MayBeArchived means that the object's storage class can keep it from being read. Only Probe reports whether
	// it does: an operator may have retrieved the object, and in some stores a class of such a name is readable.
	MayBeArchived bool
}

// PutOptions are the combined options of a Put.
type PutOptions struct {
	Replace       bool  // see Replacing
	ExpectedBytes int64 // see Expecting
}

// PutOption is an option of Put.
type PutOption func(*PutOptions)

// Replacing makes Put overwrite an object that is archived or corrupt. The old object stays until the store has all of
// the new content.
func Replacing(o *PutOptions) { o.Replace = true }

// Expecting gives Put the size of the content, to within a few percent. Without it, an object in S3 can have at most
// 156 GiB.
func Expecting(sizeBytes int64) PutOption { return func(o *PutOptions) { o.ExpectedBytes = sizeBytes } }

// Combine returns the effect of some options.
func Combine(options []PutOption) (o PutOptions) {
	for _, apply := range options {
		apply(&o)
	}
	return o
}

// Errors about one object.
var (
	ErrExists   = errors.New("the object already exists")
	ErrNotFound = errors.New("the object does not exist")
	ErrCorrupt  = errors.New("the object is corrupt")
	// ErrArchived means that the content is intact, but cannot be read until an operator has it retrieved.
	ErrArchived = errors.New("the object is in an archive storage class")
)

// Errors about the whole bucket. An implementation wraps them, and adds the remedy.
var (
	ErrUnreachable = errors.New("the object store is unreachable")
	ErrDenied      = errors.New("access is denied")
	ErrNoBucket    = errors.New("the bucket or directory does not exist")
	ErrFull        = errors.New("the bucket or directory is full")
)
