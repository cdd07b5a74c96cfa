package rpc

import (
	"context"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/server/internal/admission"
	"github.com/latchkey-go/latchkey/server/internal/pbwire"
	"github.com/latchkey-go/latchkey/server/internal/watch"
)

const (
	// watchResponseOverhead is what a response may have beyond the limit on requests before it is fragmented.
	watchResponseOverhead = 512 << 10
	// copyBytesMax is the size up to which adjacent events are copied into one buffer: a reference costs a buffer of
	// its own in every response, which is worth it for larger ones only.
	copyBytesMax = 1 << 10
	// idsBytesHint is room for a response's id, and the tags around the others.
	idsBytesHint = 16
)

// Field numbers of etcd's message WatchResponse.
const (
	fieldWatchID       = 2
	fieldWatchFragment = 7

	// watchFragmentBytes is the size of the field fragment when it is set.
	watchFragmentBytes = 2
)

// watchSink sends the responses of one stream. It implements watch.Sink.
type watchSink struct {
	rpc           grpc.ServerStream
	call          *admission.Stream // nil if nothing is counted
	backend       WatchBackend
	fragmentBytes int
	shared        bool // the client takes one response for several watches
	firstInLine   func(prefix string) int64
	rights        *watchRights
	err           error // of the transport, or of the rights
}

// watchMessage is a response in its wire format.
type watchMessage struct {
	own     mem.SliceBuffer // the first buffer, which no other response has
	encoded admission.Encoded
}

// control sends a response without events.
func (s *watchSink) control(revision int64, r *pb.WatchResponse) error {
	r.Header = s.header(revision)
	s.err = s.rpc.SendMsg(r)
	return s.err
}

// Progress implements watch.Sink.
func (s *watchSink) Progress(id, revision int64) error {
	return s.control(revision, &pb.WatchResponse{WatchId: id})
}

// Compacted implements watch.Sink. The header has no revision and there is no reason, as in etcd.
func (s *watchSink) Compacted(id, compactRevision int64) error {
	return s.control(0, &pb.WatchResponse{WatchId: id, Canceled: true, CompactRevision: compactRevision})
}

// Events implements watch.Sink.
func (s *watchSink) Events(b *watch.Batch) error {
	// Permissions may have changed while the stream waited for its client, and these events may be from after that.
	s.err = s.rights.judgeIfChanged(s.rpc)
	if s.err != nil {
		return s.err
	}
	ids := b.IDs
	header, err := proto.Marshal(&pb.WatchResponse{Header: s.header(b.Revision)})
	if err != nil {
		return err
	}
	if next := s.successor(b.Awaited); next != 0 {
		header = latchkeyv1.AppendSuccessor(header, next)
	}
	if !b.Fragment {
		return s.sendAll(header, ids, b.Events, false)
	}
	if s.shared {
		return s.sendFragments(header, ids, b.Events)
	}
	for one := range slices.Chunk(ids, 1) { // etcd's client assembles one response at a time
		if err := s.sendFragments(header, one, b.Events); err != nil {
			return err
		}
	}
	return nil
}

// sendFragments sends one response, in fragments if it is large.
func (s *watchSink) sendFragments(header []byte, ids []int64, all [][]byte) error {
	for events := all; len(events) > 0; {
		n := s.fragment(len(header)+idBytes(ids), events, len(events) == len(all))
		if err := s.sendAll(header, ids, events[:n], n < len(events)); err != nil {
			return err
		}
		events = events[n:]
	}
	return nil
}

// successor returns whose turn it is in the line that a key has left, for a client of ours that may read the line; or 0.
func (s *watchSink) successor(key string) int64 {
	slash := strings.LastIndexByte(key, '/')
	if slash < 0 || !s.shared || s.firstInLine == nil {
		return 0
	}
	line := watch.Range{Start: key[:slash+1], End: keyrange.PrefixEnd(key[:slash+1])}
	if g := s.rights.guard; g != nil && g.enabled() && s.rights.still(g.backend.Auth(), line) != nil {
		return 0
	}
	return s.firstInLine(line.Start)
}

// header returns the header of a response. Unlike in other responses, a revision of 0 stays.
func (s *watchSink) header(revision int64) *pb.ResponseHeader {
	h := new(pb.ResponseHeader)
	s.backend.FillHeader(h)
	h.Revision = revision
	return h
}

// idBytes is the size of the longest field watch_id.
func idBytes(ids []int64) int {
	n := 0
	for _, id := range ids {
		if id != 0 {
			n = max(n, 1+protowire.SizeVarint(uint64(id)))
		}
	}
	return n
}

// fragment returns how many of the events the next fragment takes: as etcd does, all if the response is below the limit
// or has one event only, else as many as stay below it, and at least one.
func (s *watchSink) fragment(prefixBytes int, events [][]byte, first bool) int {
	size := prefixBytes
	if first {
		for _, e := range events {
			size += len(e)
		}
		if size < s.fragmentBytes {
			return len(events)
		}
		size = prefixBytes
	}
	size += watchFragmentBytes
	for n, e := range events {
		size += len(e)
		if n > 0 && size >= s.fragmentBytes {
			return n
		}
	}
	return len(events)
}

// sharesEvents tells whether the client asked for events once where several of its watches want them.
func sharesEvents(ctx context.Context) bool {
	v := metadata.ValueFromIncomingContext(ctx, latchkeyv1.SharedEvents)
	return len(v) > 0 && v[0] == "true"
}

// sendAll sends a response with the events to each of the watchers, or one to all of them. Only the header and the
// watcher's id are made for each; all responses refer to the same bytes for the events.
func (s *watchSink) sendAll(header []byte, ids []int64, events [][]byte, fragment bool) error {
	n := len(ids)
	if s.shared {
		n = min(n, 1)
	}
	if n == 0 {
		return nil
	}
	small, large := measureEvents(events)
	ownBytes := n * (len(header) + idsBytesHint)
	s.err = s.call.ReserveEvents(n, int64(small+ownBytes), large)
	if s.err != nil {
		return s.err
	}
	body := joinEvents(events)
	// gRPC keeps each message until it is written, so nothing is reused; all of them share three allocations.
	messages, buffers := make([]watchMessage, n), make(mem.BufferSlice, 0, n*(1+len(body)))
	own := make([]byte, 0, ownBytes)
	for i := range messages {
		m, start := &messages[i], len(own)
		own = pbwire.Int(append(own, header...), fieldWatchID, ids[i])
		if fragment {
			own = pbwire.Varint(own, fieldWatchFragment, 1)
		}
		if s.shared && len(ids) > 1 {
			own = latchkeyv1.AppendOtherWatches(own, ids[1:])
		}
		m.own = own[start:]
		m.encoded = admission.Encoded{PrivateBytes: int64(len(m.own) + small), Shared: large, Followed: i < n-1}
		small = 0 // the others refer to the same bytes
		buffers = append(append(buffers, &m.own), body...)
		m.encoded.Buffers = slices.Clip(buffers[len(buffers)-1-len(body):])
		s.err = s.rpc.SendMsg(&m.encoded)
		if s.err != nil {
			return s.err
		}
	}
	return nil
}

// measureEvents returns the size of the small events, which each stream is charged for, and the large events.
func measureEvents(events [][]byte) (small int, large [][]byte) {
	for _, e := range events {
		if len(e) > copyBytesMax {
			large = append(large, e)
		} else {
			small += len(e)
		}
	}
	return small, large
}

// joinEvents returns the events as few buffers: adjacent small ones are copied together, all others are referred to.
func joinEvents(events [][]byte) mem.BufferSlice {
	var body mem.BufferSlice
	for i := 0; i < len(events); {
		run, bytes := i, 0
		for run < len(events) && len(events[run]) <= copyBytesMax {
			bytes += len(events[run])
			run++
		}
		if run-i < 2 {
			body = append(body, mem.SliceBuffer(events[i]))
			i++
			continue
		}
		joined := make([]byte, 0, bytes)
		for ; i < run; i++ {
			joined = append(joined, events[i]...)
		}
		body = append(body, mem.SliceBuffer(joined))
	}
	return body
}
