package admission

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
)

const (
	// callBytes is what a call takes beside its request and response: a goroutine, and gRPC's stream.
	callBytes = 16 << 10
	// requestWeight is how many copies a request has at once: decoded, as a command, in an entry, and for the WAL or a peer.
	requestWeight = 4
	// nameRepeats is how often the transaction of a lock or an election has its name.
	nameRepeats = 4
	// A response takes this many times its size until it is sent: it is built, encoded and copied.
	grpcWeight = 2
	jsonWeight = 5
	// anonymousRequestBytes limits the memory of one request without a login.
	anonymousRequestBytes = 1 << 20
	// structBytesMin is the least limit on a request's structs. A transaction of the default size stays below it unless its
	// operations are nearly empty.
	structBytesMin = 32 << 20
)

// call is one call as the Budget sees it, and its context. One goroutine at a time uses its holds.
type call struct {
	context.Context
	budget  *Budget
	conn    *clientConn
	account atomic.Pointer[account] // an anonymous caller's is replaced once its login is known
	caller  auth.Identity           // the zero value unless it is the value of CallerKey
	weight  int64                   // of its responses
	kind    fairshare.Kind          // of memory that they take
	// waitMax, unless zero, limits each of its waits for the pool.
	waitMax time.Duration
	// detached says that no response takes over the hold, because an interceptor has hidden the call from its handler.
	detached bool

	receiveBuffer fairshare.Hold // for a request that is being received
	held          fairshare.Hold // for its request and its response
	unfinished    bool           // it counts in conn.receiving
	requestBytes  int64
	in            incoming
	out           outgoing
}

type callKey struct{}

// CallerKey is the context key of an admitted call's auth.Identity. A unary call has it if a user pays and no extension
// can change the credentials, so that its token is verified only once.
type CallerKey struct{}

// Value implements context.Context.
func (c *call) Value(key any) any {
	switch key.(type) {
	case callKey:
		return c
	case CallerKey:
		if c.caller.User != "" {
			return c.caller
		}
	}
	return c.Context.Value(key)
}

// callOf returns the call of a handler's context; nil if an extension's interceptor has replaced the context.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// begin sets up c, which holds nothing yet.
func (c *call) begin(ctx context.Context, b *Budget, weight int64) {
	c.Context = ctx
	c.budget = b
	c.conn = b.connOf(ctx)
	c.weight = weight
	a, caller := b.accountOf(ctx, c.conn, "")
	if !b.cfg.Intercepted {
		c.caller = caller
	}
	c.account.Store(a)
	c.held = a.Hold(fairshare.Calls)
}

// paying returns the call that pays for what the handler of ctx does.
func (b *Budget) paying(ctx context.Context) *call {
	if c := callOf(ctx); c != nil {
		return c
	}
	c := &b.Subcall(ctx, 0).call
	c.detached = true
	return c
}

// current returns the caller's account. An anonymous caller is identified again: this member may have learnt of its login meanwhile.
func (c *call) current() *account {
	a := c.account.Load()
	if a.anonymous {
		if now, _ := c.budget.accountOf(c.Context, c.conn, ""); !now.anonymous {
			c.account.Store(now)
			_ = c.claimSlot(now) // the call is admitted already
			return now
		}
	}
	return a
}
