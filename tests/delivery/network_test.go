//go:build integration

package delivery

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

const (
	maxLatency = 4 * time.Millisecond
	// maxLateness is how long a late request can be on its way.
	maxLateness = 4 * time.Second
)

// network causes the faults of requests and watches for all processes.
type network struct {
	conn  *grpc.ClientConn // carries the late requests, which outlive their sender's connection
	admin *client.Client

	faulty     atomic.Bool
	lost, late atomic.Int64 // how many responses and requests
	inFlight   sync.WaitGroup
}

// newNetwork returns a network without faults. admin writes frozenKey.
func newNetwork(t *testing.T, endpoint string, admin *client.Client) *network {
	conn, err := grpc.NewClient("passthrough:///"+endpoint,
		grpc.WithContextDialer(memnet.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	n := &network{conn: conn, admin: admin}
	t.Cleanup(func() {
		n.inFlight.Wait()
		_ = conn.Close()
	})
	return n
}

// route is the way of one process through the network.
type route struct {
	*network
	random *random

	mu      sync.Mutex // protects delayed
	delayed []*lateRequest
}

// lateRequest is a transaction that is still on its way, although its sender was told that the connection broke.
type lateRequest struct {
	passedBy int    // how many more transactions of the sender overtake it; protected by route.mu
	arrive   func() // returns when the request was executed; only the first call sends it
}

func (r *route) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithChainUnaryInterceptor(r.intercept), grpc.WithChainStreamInterceptor(r.interceptStream)}
}

func (r *route) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	send := func() error { return invoke(ctx, method, req, reply, cc, opts...) }
	bubble.Sleep(time.Millisecond + r.random.upTo(maxLatency))
	txn, isTxn := req.(*pb.TxnRequest)
	if !isTxn || !r.faulty.Load() {
		return send()
	}
	for _, late := range r.takeDue() {
		late.arrive()
	}
	switch percent := r.random.between(1, 100); {
	case percent <= 3:
		r.lost.Add(1)
		_ = send() // the client does not learn the result
		backoff.Sleep(ctx, r.random.upTo(pick(r.random, 0, 0, 0, 1500*time.Millisecond)))
		return conformance.BrokenConnection(opts)
	case percent <= 8:
		r.late.Add(1)
		r.delay(ctx, proto.CloneOf(txn))
		return conformance.BrokenConnection(opts)
	}
	err := send()
	bubble.Sleep(r.random.upTo(maxLatency))
	return err
}

// delay lets txn arrive after a random time, or sooner, just before one of the sender's next transactions. Those are the
// moments at which the sender acts on what it has concluded about txn.
//
// For some requests frozenKey exists in the meantime. A condition of txn is then false for a resent copy, and true for the
// late one.
func (r *route) delay(ctx context.Context, txn *pb.TxnRequest) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*maxLateness)
	freezes := r.random.oneIn(2)
	if freezes {
		_, _ = r.admin.Put(ctx, frozenKey, nil) // fails while the member is down or the quota is full
	}
	var sent atomic.Bool
	arrived := make(chan struct{})
	arrive := func() {
		if sent.CompareAndSwap(false, true) {
			if freezes {
				_, _ = r.admin.Delete(ctx, frozenKey) // heal deletes it in any case
			}
			_, _ = pb.NewKVClient(r.conn).Txn(ctx, txn) // nothing waits for this response
			cancel()
			close(arrived)
		}
		<-arrived
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.delayed = append(r.delayed, &lateRequest{passedBy: r.random.between(0, pick(r.random, 3, 3, 6, 100)), arrive: arrive})
	lateness := r.random.upTo(pick(r.random, 40*time.Millisecond, 300*time.Millisecond, maxLateness))
	r.inFlight.Go(func() {
		backoff.Sleep(ctx, lateness)
		arrive()
	})
}

// takeDue counts a transaction, and returns the late requests that are to arrive before it.
func (r *route) takeDue() (due []*lateRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var remaining []*lateRequest
	for _, late := range r.delayed {
		if late.passedBy == 0 {
			due = append(due, late)
			continue
		}
		late.passedBy--
		remaining = append(remaining, late)
	}
	r.delayed = remaining
	return due
}

func (r *route) interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := open(ctx, desc, cc, method, opts...)
	if err != nil || method != pb.Watch_Watch_FullMethodName {
		return stream, err
	}
	return slowWatch{ClientStream: stream, route: r}, nil
}

// slowWatch delays some responses of a watch stream.
type slowWatch struct {
	grpc.ClientStream
	route *route
}

func (w slowWatch) RecvMsg(m any) error {
	err := w.ClientStream.RecvMsg(m)
	if w.route.faulty.Load() && w.route.random.oneIn(40) {
		backoff.Sleep(w.Context(), w.route.random.upTo(1200*time.Millisecond))
	}
	return err
}
