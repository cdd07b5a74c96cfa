package rpc

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/server/internal/admit"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/listener"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// The defaults of BudgetConfig.
const (
	DefaultResponseBytes = 1 << 30
	DefaultWatches       = 1_000_000
	DefaultLeases        = 1_000_000
)

const (
	// StreamWindowBytes is the flow-control window that the gRPC server must have: what a client can send on a stream that
	// is not being read. gRPC widens it for a message that is being read.
	StreamWindowBytes = 128 << 10

	// However small BudgetConfig.Bytes is, a user has room for this many messages of the largest size as calls, and for
	// streamsBytesMin of streams and half as much of events.
	callsMessagesMin = 4
	streamsBytesMin  = 64 << 20
	// bytesMax keeps sums of the caps from overflowing.
	bytesMax = 1 << 60
	// Callers without a login get this part of BudgetConfig.Bytes for each kind, or room for this many messages.
	guestDivisor  = 32
	guestMessages = 8
	// workCapacity is the work that may be under way, in state's key visits: a fraction of a second, and less than the
	// queue of proposals takes.
	workCapacity = 4_000_000
)

// The names of the accounts that are not users.
const (
	everyoneName = "(all clients)"
	guestsName   = "(no login)"
	unknownName  = "(unidentified)"
)

const (
	raiseAdvice = "raise --response-memory-bytes"
	pagesAdvice = "read it in pages (limit) or with RangeStream, or " + raiseAdvice
)

// The refusals for lack of room. They begin with etcd's text, by which clients know that nothing was done and that they
// may try again. A stream's is Unavailable, because etcd's client gives up a watch for any other code.
var (
	errCallsFull         = overloaded(codes.ResourceExhausted, "calls in flight hold the member's memory: send fewer at once, or "+raiseAdvice)
	errResponsesFull     = overloaded(codes.ResourceExhausted, "no memory for the response: try again, "+pagesAdvice)
	errWorkFull          = overloaded(codes.ResourceExhausted, "earlier writes and range reads are not done: send fewer at once")
	errStreamsFull       = overloaded(codes.Unavailable, "open streams hold the member's memory: close some, or "+raiseAdvice)
	errGuestsFull        = overloaded(codes.Unavailable, "too many streams without a login are open")
	errWatchesFull       = overloaded(codes.ResourceExhausted, "too many watches: cancel some, or raise --max-watches")
	errStreamWatchesFull = overloaded(codes.ResourceExhausted, "too many watches on one stream: cancel some, or raise --max-watches-per-stream")
)

func overloaded(code codes.Code, reason string) error {
	return status.Error(code, rpctypes.ErrTooManyRequests.Error()+": "+reason)
}

// account is what one user holds.
type account struct {
	*admit.Account
	user  string // empty if it is not a user's
	guest bool   // of the callers that need a login and have none
	// The events of its open streams, and those that its ended streams have left queued.
	events, endedEvents sharedEvents
	// The most that one call, and one message of a stream, can hold.
	callMax, messageMax int64
}

// holdMax returns the most that one call can hold of a kind of memory.
func (a *account) holdMax(k admit.Kind) int64 {
	if k == admit.Events {
		return a.messageMax
	}
	return a.callMax
}

// clamp lowers an estimate to what fits beside other holds, so that a small budget still serves the largest message.
func (a *account) clamp(k admit.Kind, cost int64) int64 { return min(cost, a.holdMax(k)/2) }

// BudgetConfig configures a Budget.
type BudgetConfig struct {
	// Bytes is the memory for one user's calls. There is as much again for streams, and half as much for events.
	Bytes int64
	// Watches, Leases and Connections are the caps of their numbers; zero means the default.
	Watches, Leases, Connections int
	// MessageBytes is the size of the largest message that the gRPC server receives.
	MessageBytes int
	// Intercepted says that an extension may add a caller's credentials after its call is admitted. No caller is then
	// taken for one without a login.
	Intercepted bool
	// Applied returns the index of the last applied entry.
	Applied func() uint64
	// LeaseCounts returns the leases as of that entry. It must not block.
	LeaseCounts func() *state.LeaseCounts
	// Stopping is closed when the member begins to stop.
	Stopping <-chan struct{}
	// Stopped ends with the member.
	Stopped context.Context
	// Logger may be nil.
	Logger *slog.Logger
}

// Budget charges what clients cause to their accounts in the member's pool. The package comment has the rules.
type Budget struct {
	cfg    BudgetConfig
	pool   *admit.Pool
	caps   admit.Amounts
	opened atomic.Pointer[Registry] // nil until the member serves

	users sync.Map // user name to *account
	// everyone pays while users are not needed. While they are, a caller without a login is one of guests, or unknown if an
	// extension may still identify it.
	everyone, guests, unknown *account

	links     sync.Map      // a connection's context to *link
	inProcess *link         // of the JSON gateway
	queues    sync.Map      // the set of the *entrance at which calls wait
	queuing   chan struct{} // capacity 1: queues has grown

	recent  atomic.Pointer[recentView]
	unsaved unsaved
	denials denialLog
}

// NewBudget returns a budget. Run must be called.
func NewBudget(cfg BudgetConfig) *Budget {
	message := int64(cfg.MessageBytes)
	cfg.Bytes = min(cfg.Bytes, bytesMax)
	calls := max(cfg.Bytes, callsMessagesMin*message)
	streams := max(calls, streamsBytesMin)
	b := &Budget{cfg: cfg, queuing: make(chan struct{}, 1)}
	b.caps = admit.Amounts{
		admit.Calls:       calls + calls/4, // of which one user gets four fifths
		admit.Streams:     streams,
		admit.Events:      streams / 2,
		admit.Work:        workCapacity,
		admit.Watches:     int64(cmp.Or(cfg.Watches, DefaultWatches)),
		admit.Leases:      int64(cmp.Or(cfg.Leases, DefaultLeases)),
		admit.Connections: int64(cmp.Or(cfg.Connections, listener.DefaultConnections)),
	}
	b.pool = admit.New(admit.Config{Caps: b.caps, CallsMin: callsMessagesMin * message, Logger: cfg.Logger})
	b.everyone = b.newAccount(admit.AccountConfig{Name: everyoneName, Sole: true})
	b.unknown = b.newAccount(admit.AccountConfig{Name: unknownName})
	b.guests = b.newAccount(admit.AccountConfig{Name: guestsName, Ceiling: max(cfg.Bytes/guestDivisor, guestMessages*message)})
	b.guests.guest = true
	b.inProcess = newLink(nil)
	b.denials.log = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return b
}

func (b *Budget) newAccount(cfg admit.AccountConfig) *account {
	a := &account{Account: b.pool.NewAccount(cfg)}
	a.callMax = min(a.Max(admit.Calls), b.cfg.Bytes)
	a.messageMax = min(a.Max(admit.Events), b.cfg.Bytes)
	a.events.held = a.Hold(admit.Events)
	a.endedEvents.held = a.Hold(admit.Streams)
	return a
}

// userAccount returns the account of a user.
func (b *Budget) userAccount(name string) *account {
	if a, ok := b.users.Load(name); ok {
		return a.(*account)
	}
	created := b.newAccount(admit.AccountConfig{Name: name})
	created.user = name
	a, _ := b.users.LoadOrStore(name, created)
	return a.(*account)
}

// linkOf returns the connection of a call.
func (b *Budget) linkOf(ctx context.Context) *link {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return b.inProcess
	}
	conn, ok := p.LocalAddr.(connection)
	if !ok {
		return b.inProcess
	}
	key := conn.Context()
	l, ok := b.links.Load(key)
	if !ok {
		created := newLink(conn)
		created.slot = listener.SlotOf(ctx)
		l, ok = b.links.LoadOrStore(key, created)
		if !ok {
			context.AfterFunc(key, func() {
				b.links.Delete(key)
				l.(*link).close()
			})
		}
	}
	return l.(*link)
}

// accountOf returns the account of a caller on l. identify is called if users are needed; who is its result, if any.
func (b *Budget) accountOf(l *link, identify func(*Guard, *state.Auth) (auth.Identity, error)) (_ *account, who auth.Identity) {
	r := b.opened.Load()
	if r == nil {
		return b.guests, who
	}
	users := r.cfg.Guard.backend.Auth()
	if !users.Enabled() {
		return b.everyone, who
	}
	id, err := identify(r.cfg.Guard, users)
	switch {
	case err == nil && users.User(id.User) != nil:
	case b.cfg.Intercepted:
		return b.unknown, who
	default:
		return b.guests, who
	}
	a := b.userAccount(id.User)
	l.sawUser(a)
	return a, id
}

// loginError tells a caller without a login why it has none; err is that of its identification.
func loginError(id auth.Identity, err error) error {
	switch {
	case err != nil:
		return wireError(err)
	case id.User == "":
		return wireError(state.ErrUserEmpty)
	}
	return wireError(state.ErrPermissionDenied)
}
