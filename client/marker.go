package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// idleMarkersMax is how many idle markers of other namespaces are kept when one more is made.
const idleMarkersMax = 16

// IsMarker reports whether key is one of the client's idempotency markers, "latchkey.tx/<lease>/<n>" in any namespace
// (see [ExactlyOnce]). [Typed] and the recipes skip them; a program that lists a raw range may want to.
func IsMarker(key string) bool { return layout.IsMarker(key) }

// The values of a marker: who wrote it last.
const (
	markerCommit = "committed"
	markerVoid   = "void"
)

// marker is a key that tells whether a transaction was executed. It belongs to this process alone, by its session's
// lease in its name, and to one transaction at a time, so nobody else ever writes it: a transaction that has the marker's
// ModRevision as a condition, and writes it, can be executed at most once and leaves a trace.
//
// After an uncertain outcome, a second transaction with the same condition writes the marker too. One of the two comes
// first, and the other can never be executed any more. Which one it was, the marker's value tells.
//
// The condition of a marker's first transaction is that there is none. So it would hold again for a request that is still
// on its way if another client deleted the marker in these seconds.
type marker struct {
	session *Session
	ns      string
	key     string // with the namespace
	rev     Revision
	pinned  bool // a first transaction may still be on its way, so the key must not be deleted
}

func (m *marker) compare() *pb.Compare { return ModRevision(m.key).Equal(m.rev).wire("") }

func (m *marker) write(value string) *pb.RequestOp {
	put := &pb.PutRequest{Key: []byte(m.key), Value: []byte(value), Lease: int64(m.session.ID())}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: put}}
}

// read asks for the marker as it is.
func (m *marker) read() *pb.RequestOp {
	get := &pb.RangeRequest{Key: []byte(m.key)}
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: get}}
}

// found notes what read has answered: nil when there is no such key.
func (m *marker) found(answer *pb.ResponseOp) (kv *mvccpb.KeyValue) {
	if kvs := answer.GetResponseRange().GetKvs(); len(kvs) > 0 {
		kv = kvs[0]
	}
	m.rev = Revision(kv.GetModRevision())
	return kv
}

// markers keeps the markers of a client that are not in use. There are as many as there were transactions at once, and
// idleMarkersMax more. A marker stays in its namespace, which may be all that the user has permissions on.
type markers struct {
	mu   sync.Mutex // protects what follows
	free []*marker
	made int
}

// take returns a marker of the client's live session and namespace.
func (ms *markers) take(ctx context.Context, c *Client) (*marker, error) {
	s, err := c.Session(ctx)
	if err != nil {
		return nil, err
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	keep := ms.free[:0]
	var found *marker
	for _, m := range ms.free {
		switch {
		case m.session != s: // the key has ended with its session
		case found == nil && m.ns == c.ns:
			found = m
		default:
			keep = append(keep, m)
		}
	}
	clear(ms.free[len(keep):])
	ms.free = keep
	if found == nil {
		ms.evictLocked(c.core)
		ms.made++
		key := fmt.Sprintf("%s%s%s/%d", c.ns, layout.MarkerRoot, s.ID(), ms.made)
		found = &marker{session: s, ns: c.ns, key: key}
	}
	return found, nil
}

// evictLocked deletes the marker that has been idle for the longest time, if there are too many.
func (ms *markers) evictLocked(co *core) {
	at := slices.IndexFunc(ms.free, func(m *marker) bool { return !m.pinned })
	if len(ms.free) < idleMarkersMax || at < 0 {
		return
	}
	req := &pb.DeleteRangeRequest{Key: []byte(ms.free[at].key)}
	ms.free = slices.Delete(ms.free, at, at+1)
	co.start(func() {
		// If this fails, the key ends with its session.
		_ = co.callRepeatable(co.ctx, methodDelete, req, &pb.DeleteRangeResponse{}, nil)
	})
}

// put gives a marker back whose rev is known.
func (ms *markers) put(m *marker) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	ms.free = append(ms.free, m)
}

// resolve finds out what became of a transaction that was sent in epoch and ended with the error uncertain, and makes sure
// that it is not executed from now on. It returns the transaction's revision, zero if it was not executed, or an error.
func (ms *markers) resolve(ctx context.Context, co *core, m *marker, epoch uint64, uncertain error) (Revision, error) {
	m.pinned = m.pinned || m.rev == 0
	req := &pb.TxnRequest{
		Compare: []*pb.Compare{m.compare()},
		Success: []*pb.RequestOp{m.write(markerVoid)},
		Failure: []*pb.RequestOp{m.read()},
	}
	method := methodTxn
	method.epoch = &epoch // a restored cluster has the marker as an earlier transaction left it
	for attempt := 0; ; attempt++ {
		var resp pb.TxnResponse
		err := co.call(WithReserve(ctx), method, req, &resp)
		switch {
		case errors.Is(err, ErrNoSpace):
			return ms.resolveWhenFull(ctx, co, m, epoch, uncertain)
		case errors.Is(err, ErrUncertain) && ctx.Err() == nil && co.pause(ctx, attempt):
			continue // void may have been written now; then the next attempt reads it
		case errors.Is(err, ErrClusterChanged):
			return 0, fmt.Errorf("%w: %w", uncertain, ErrClusterChanged)
		case err != nil:
			return 0, uncertain
		case resp.Succeeded:
			m.rev = revisionOf(resp.Header)
			ms.put(m)
			return 0, nil
		}
		return ms.outcome(m, resp.Responses[0], uncertain)
	}
}

// resolveWhenFull is resolve for a store that only allows reads. An unchanged marker shows that the transaction has not
// been executed so far. That is final only if the server itself answered it, as etcd does with "no space" whether or not
// it has executed the transaction.
func (ms *markers) resolveWhenFull(ctx context.Context, co *core, m *marker, epoch uint64, uncertain error) (Revision, error) {
	method := methodTxnRead
	method.epoch = &epoch
	req := &pb.TxnRequest{Compare: []*pb.Compare{m.compare()}, Success: []*pb.RequestOp{m.read()}, Failure: []*pb.RequestOp{m.read()}}
	var resp pb.TxnResponse
	if err := co.call(ctx, method, req, &resp); err != nil {
		return 0, uncertain
	}
	if !resp.Succeeded {
		return ms.outcome(m, resp.Responses[0], uncertain)
	}
	var refusal *Error
	if !errors.As(uncertain, &refusal) || !errors.Is(refusal.Kind, ErrNoSpace) || m.rev == 0 && m.session.gone(ctx) {
		return 0, uncertain
	}
	ms.put(m)
	refusal.Uncertain = false
	return 0, refusal
}

// outcome returns the results of resolve from the response to read, for a marker that has changed.
func (ms *markers) outcome(m *marker, read *pb.ResponseOp, uncertain error) (Revision, error) {
	before := m.rev
	kv := m.found(read)
	if m.rev <= before {
		return 0, uncertain // the marker was deleted, its lease has ended, or the cluster went back
	}
	ms.put(m)
	if string(kv.Value) == markerVoid {
		return 0, nil
	}
	return m.rev, nil
}
