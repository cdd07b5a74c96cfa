// Package rpcresult has the errors and small types that the parts of a member return to package rpc. It imports no other
// package of the server, so node, lease, cluster and maintenance need not import the services that call them.
package rpcresult

import (
	"io"

	"google.golang.org/protobuf/proto"
)

// The versions of etcd that a member reports.
const (
	// EtcdVersion is that of the API. Clients switch features on by it.
	EtcdVersion = "3.7.3"
	// EtcdClusterVersion is the one that the members have agreed to serve.
	EtcdClusterVersion = "3.7.0"
	// EtcdStorageVersion is that of the checkpoint's schema.
	EtcdStorageVersion = "3.7.0"
)

// Completion is told an outcome, once.
type Completion interface {
	// Done is called on the goroutine that has the outcome, which may serve
	// others next: it must not block.
	Done(response proto.Message, err error)
	// Gone reports whether the caller no longer wants the outcome.
	Gone() bool
}

// LeaseStatus is one lease as the leader sees it.
type LeaseStatus struct {
	Remaining, Granted int64 // seconds
	Keys               []string
}

// Snapshot is a copy of the checkpoint file that is being read. Close may be called during WriteTo, which then fails.
type Snapshot interface {
	io.WriterTo
	io.Closer
	Size() int64 // bytes that WriteTo writes
}

// KVHash is the hash of the versions between two revisions.
type KVHash struct {
	Hash                       uint32
	Compact, Revision, Current int64
}
