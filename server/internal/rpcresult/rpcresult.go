// Package rpcresult has the results and errors that the parts of a member return to package rpc, and the etcd versions that
// a member reports. It imports no other package of the server, so node, lease, cluster and maintenance need not import the
// services that call them.
package rpcresult

import (
	"io"

	"google.golang.org/protobuf/proto"
)

// The versions of etcd that a member reports.
const (
	// EtcdVersion is the version of the API. Clients use it to enable features.
	EtcdVersion = "3.7.5"
	// EtcdClusterVersion is the version that the members have agreed to serve.
	EtcdClusterVersion = "3.7.0"
	// EtcdStorageVersion is the version of the checkpoint's schema.
	EtcdStorageVersion = "3.7.0"
)

// Completion receives the outcome of an asynchronous request, such as a proposal, once.
type Completion interface {
	// Done receives the outcome. Done must not block, because the calling goroutine may have other requests to complete.
	Done(response proto.Message, err error)
	// Gone reports whether the sender of the request no longer wants the outcome.
	Gone() bool
}

// LeaseStatus is one lease as the leader sees it.
type LeaseStatus struct {
	Remaining, Granted int64    // the TTL, in seconds
	Keys               []string // the attached keys, if they were requested
}

// Snapshot is a copy of the checkpoint file that is being read. Close may be called during WriteTo, which then fails.
type Snapshot interface {
	io.WriterTo
	io.Closer
	Size() int64 // bytes that WriteTo writes
}

// KVHash is the hash of the keys' versions between two revisions.
type KVHash struct {
	Hash     uint32
	Compact  int64 // the compaction revision, at which the hashed history starts
	Revision int64 // the last revision that was hashed
	Current  int64 // the revision for the response's header
}
