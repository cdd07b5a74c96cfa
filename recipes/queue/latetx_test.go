package queue_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// lateTx holds up the first transaction that puts a key, and breaks its connection. The second one meets a conflict,
// because the key "frozen" exists meanwhile. The first arrives just before the client's next write.
type lateTx struct {
	t     *testing.T
	admin *client.Client
	key   string

	mu    bubble.Mutex // protects what follows
	sends int
	late  func()
}

func (l *lateTx) intercept(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	txn, _ := req.(*pb.TxnRequest)
	if !hasOp(txn, isWrite) {
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	commits := hasOp(txn, func(op *pb.RequestOp) bool { return string(op.GetRequestPut().GetKey()) == l.key })
	if commits {
		l.sends++
	}
	switch {
	case commits && l.sends == 1:
		held := proto.Clone(txn)
		l.late = func() { assert.NoError(l.t, invoke(context.WithoutCancel(ctx), method, held, new(pb.TxnResponse), cc)) }
		return conformance.BrokenConnection(opts)
	case commits && l.sends == 2:
		assert.NoError(l.t, errorOf(l.admin.Put(ctx, "frozen", nil)))
		defer func() { assert.NoError(l.t, errorOf(l.admin.Delete(ctx, "frozen"))) }()
	case l.late != nil && l.sends >= 2:
		l.late()
		l.late = nil
	}
	return invoke(ctx, method, req, reply, cc, opts...)
}

func isWrite(op *pb.RequestOp) bool {
	return op.GetRequestPut() != nil || op.GetRequestDeleteRange() != nil
}

// hasOp reports whether a transaction, or one nested in it, has a matching operation.
func hasOp(txn *pb.TxnRequest, match func(*pb.RequestOp) bool) bool {
	return slices.ContainsFunc(txn.GetSuccess(), func(op *pb.RequestOp) bool { return match(op) || hasOp(op.GetRequestTxn(), match) })
}

// openWithLateTx opens the queue on a client in which the booking of one job is late.
func (r *rig) openWithLateTx(job string) *process {
	l := &lateTx{t: r.t, admin: r.Client(), key: "booked/" + job}
	p := r.connect(grpc.WithUnaryInterceptor(l.intercept))
	var err error
	p.Queue, err = queue.Open[string](r.t.Context(), p.client, "q", queue.WithShards(1))
	require.NoError(r.t, err)
	return p
}

// book writes a key for a job, on a condition that can fail and then hold again.
func book(_ context.Context, j *queue.Job[string]) error {
	j.Tx().If(client.Missing("frozen"))
	j.Tx().Put("booked/"+j.Value, nil)
	return nil
}

func (p *process) requireBookedOnce(jobs ...string) {
	t := p.rig.t
	for _, job := range jobs {
		kv, err := p.client.GetOne(t.Context(), "booked/"+job)
		require.NoError(t, err)
		require.EqualValues(t, 1, kv.Version, "bookings of %s", job)
	}
	st := p.stats()
	require.Zero(t, st.Ready+st.Delayed+st.Running+st.Dead)
}

// The late copy of a transaction counts as its job's commit, and repeats no other job.
//
// Guarantee of docs/guarantees.md: Jobs.
func TestLateCopyOfATxRepeatsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		packed bool
		late   string
	}{
		"in a chunk":      {packed: true, late: "c"},
		"last of a chunk": {packed: true, late: "d"},
		"unpacked":        {late: "d"},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p, jobs := r.openWithLateTx(c.late), []string{"a", "b", "c", "d"}
				if c.packed {
					p.pack(jobs...)
				} else {
					for _, job := range jobs {
						p.enqueue(job)
					}
				}
				p.work(book, queue.WithConcurrency(1))
				r.Elapse(time.Minute)
				p.requireBookedOnce(jobs...)
				require.Equal(t, len(jobs), r.count("process"), "attempts")
				require.Equal(t, len(jobs), r.count("process ok"), "successes")
			})
		})
	}
}

// Ack does not report a transaction as refused if its late copy commits it.
func TestAckOfALateTx(t *testing.T) {
	for name, want := range map[string]error{"packed": nil, "unpacked": client.ErrUncertain} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.openWithLateTx("b")
				if name == "packed" {
					p.pack("a", "b")
				} else {
					p.enqueue("a")
					p.enqueue("b")
				}
				deliveries, done, err := p.Receive(t.Context(), 2)
				require.NoError(t, err)
				defer done()
				require.Len(t, deliveries, 2)
				for _, d := range deliveries {
					require.NoError(t, book(d.Context(), &d.Job))
				}
				require.NoError(t, deliveries[0].Ack(t.Context()))
				require.ErrorIs(t, deliveries[1].Ack(t.Context()), want)
				r.Elapse(time.Minute)
				p.requireBookedOnce("a", "b")
			})
		})
	}
}
