package client

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Seen returns the highest revision in any response that this client has received, in any namespace, or zero before the
// first. It never decreases within one [Client.Epoch]. Every write committed after the call has a higher revision, so
// Seen can serve as a logical clock. It is a cheap, local call.
func (c *Client) Seen() Revision { return Revision(c.core.seen.Load()) }

// headed is an answer that tells the revision of its server.
type headed interface{ GetHeader() *pb.ResponseHeader }

// saw notes the revision that an answer tells, and returns its header, or nil.
func (co *core) saw(ep *endpoint, answer proto.Message) *pb.ResponseHeader {
	h, ok := answer.(headed)
	if !ok {
		return nil
	}
	if ep.verified() {
		raise(&co.seen, h.GetHeader().GetRevision())
	}
	return h.GetHeader()
}

// raise makes a number at least n.
func raise(number *atomic.Int64, n int64) {
	for old := number.Load(); old < n && !number.CompareAndSwap(old, n); {
		old = number.Load()
	}
}
