package rpc

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// DefaultResponseBytes is the default size of a Budget.
	DefaultResponseBytes = 1 << 30
	// A response takes this many times its size in memory until it is sent: it is built, encoded and copied.
	grpcWeight = 2
	jsonWeight = 5
	// freeResponseBytes is the memory up to which a response is not counted. Locks and other small calls never wait.
	freeResponseBytes = 128 << 10
	// modestResponseBytes is the memory up to which a response may use the headroom of an eighth above the budget, so
	// that pages are served while large responses have taken all of it.
	modestResponseBytes = 16 << 20
	headroomShare       = 8
	// budgetWaitMax is how long a response waits for memory.
	budgetWaitMax = 10 * time.Second
)

const budgetAdvice = "read it in pages (limit) or with RangeStream, or raise --response-memory-bytes"

var (
	errBudgetBusy = status.Error(codes.ResourceExhausted, "latchkey: other responses hold the member's response memory: try again, "+budgetAdvice)
	// The code is not ResourceExhausted, which tells a client that nothing was written.
	errResponseDropped = status.Error(codes.Unknown, "latchkey: the write was applied, but the member's response memory has no room for its response")
)

// Budget limits the memory that the responses of a member hold from when they are built until they are sent.
type Budget struct {
	limit int64

	mu      sync.Mutex // protects the fields below
	used    int64
	refused uint64
	freed   chan struct{} // closed when memory is returned; nil while nothing waits
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int64) *Budget { return &Budget{limit: limit} }

// Stats returns the bytes in use, and how many responses were refused.
func (b *Budget) Stats() (used int64, refused uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used, b.refused
}

// take raises a response's share from held to total. If there is no room, it returns a channel that is closed when there
// may be.
func (b *Budget) take(held, total int64) (retry <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	room := b.limit
	if total <= min(modestResponseBytes, b.limit/headroomShare) {
		room += b.limit / headroomShare
	}
	if b.used+total-held <= room {
		b.used += total - held
		return nil
	}
	if b.freed == nil {
		b.freed = make(chan struct{})
	}
	return b.freed
}

func (b *Budget) give(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= bytes
	if b.freed != nil {
		close(b.freed)
		b.freed = nil
	}
}

func (b *Budget) refuse(err error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refused++
	return err
}

type gatewayKey struct{}

// ForGateway returns a connection whose unary responses are charged as JSON.
func ForGateway(conn grpc.ClientConnInterface) grpc.ClientConnInterface { return gatewayConn{conn} }

type gatewayConn struct{ grpc.ClientConnInterface }

func (c gatewayConn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.ClientConnInterface.Invoke(context.WithValue(ctx, gatewayKey{}, true), method, args, reply, opts...)
}

// reserve begins the reservation of a handler's response.
func (b *Budget) reserve(ctx context.Context) *reservation {
	if ctx.Value(gatewayKey{}) != nil {
		return &reservation{budget: b, weight: jsonWeight}
	}
	return &reservation{budget: b, weight: grpcWeight}
}

// reservation is one response's share of a Budget, and its state.Allowance. It grows without waiting. When it cannot, it
// counts the rest of the response, and await then gets all at once: no response holds memory while it waits for more.
type reservation struct {
	budget *Budget
	weight int64

	mu      sync.Mutex // protects the fields below: the applier may charge a write whose caller has left
	used    int64      // what was charged, weighted
	held    int64      // what the budget has given
	state   state.Charged
	noRetry bool // the response cannot be built again, so its size is of no use
}

// Charge implements state.Allowance.
func (r *reservation) Charge(bytes int64) state.Charged {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used += bytes * r.weight
	if r.state == state.Granted && r.used > max(r.held, freeResponseBytes) {
		if r.budget.take(r.held, r.used) == nil {
			r.held = r.used
		} else {
			r.state = state.Counting
		}
	}
	if r.state == state.Counting && (r.noRetry || r.used > r.budget.limit) {
		r.state = state.Refused
	}
	return r.state
}

// release returns the memory, and grants nothing more. It returns what was charged.
func (r *reservation) release() (used int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.held > 0 {
		r.budget.give(r.held)
	}
	r.held, r.state = 0, state.Refused
	return r.used
}

// await waits until the budget has all that was charged, and lets the response be built from the start.
func (r *reservation) await(ctx context.Context) error {
	b, want := r.budget, r.release()
	if want > b.limit {
		return b.refuse(status.Errorf(codes.ResourceExhausted, "latchkey: response larger than max %d bytes: %s", b.limit/r.weight, budgetAdvice))
	}
	if want <= freeResponseBytes {
		want = 0
	}
	timeout := time.NewTimer(budgetWaitMax)
	defer timeout.Stop()
	for retry := b.take(0, want); retry != nil; retry = b.take(0, want) {
		select {
		case <-retry:
		case <-timeout.C:
			return b.refuse(errBudgetBusy)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.used, r.held, r.state = 0, want, state.Granted
	return nil
}

// build runs f, which charges r, again if it has to wait for memory.
func (r *reservation) build(ctx context.Context, f func() error) error {
	err := f()
	for errors.Is(err, state.ErrAllowance) {
		if err = r.await(ctx); err == nil {
			err = f()
		}
	}
	return err
}

// charge is build for a response whose size is known.
func (r *reservation) charge(ctx context.Context, bytes int64) error {
	return r.build(ctx, func() error {
		if r.Charge(bytes) != state.Granted {
			return state.ErrAllowance
		}
		return nil
	})
}

// finish keeps the memory until the response is sent, or returns it at once if there is none.
func (r *reservation) finish(err error, whenSent func(release func())) {
	r.mu.Lock()
	held := r.held
	r.mu.Unlock()
	if err != nil || held == 0 {
		r.release()
		return
	}
	whenSent(func() { r.release() })
}
