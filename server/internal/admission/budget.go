package admission

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/latchkey-go/latchkey/internal/wakeup"
	"github.com/latchkey-go/latchkey/server/internal/auth"
	"github.com/latchkey-go/latchkey/server/internal/fairshare"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Config configures a Budget.
type Config struct {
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

// Member is what a Budget needs of a member that serves calls.
type Member interface {
	// Serves reports whether a method is one of the member's own, and not an extension's.
	Serves(method string) bool
	// Auth returns the users and roles as they are applied here. It must not block.
	Auth() *state.Auth
	// Identify returns the user of token or, if that is empty, of the credentials in ctx. Without credentials it returns
	// the zero identity. It must not block.
	Identify(ctx context.Context, token string, users *state.Auth) (auth.Identity, error)
	// IsRoot reports whether a user has the role root.
	IsRoot(user string) bool
	// CatchUp returns once the member has applied all that was committed before the call.
	CatchUp(ctx context.Context) error
	// WireError returns the status for an error of these methods or of package state.
	WireError(err error) error
}

// Budget charges what clients cause to their accounts in the member's pool. The package comment has the rules.
// It is safe for concurrent use.
type Budget struct {
	cfg    Config
	pool   *fairshare.Pool
	caps   fairshare.Amounts
	opened atomic.Pointer[Member] // nil until Open

	users sync.Map // user name to *account
	// The accounts that are not users: see choosePayer.
	allClients, anonymous, unidentified *account

	conns     sync.Map      // a connection's context to *clientConn
	inProcess *clientConn   // of the JSON gateway
	queues    sync.Map      // the set of the *receiveQueue at which calls wait
	queuing   wakeup.Signal // queues has grown

	recent  atomic.Pointer[recentView]
	unsaved unsaved
}

// New returns a budget. Run must be called.
func New(cfg Config) *Budget {
	cfg.Bytes = min(cfg.Bytes, bytesMax)
	b := &Budget{cfg: cfg, caps: capacities(cfg), queuing: wakeup.New()}
	b.pool = fairshare.New(fairshare.Config{Caps: b.caps, CallsMin: callsMessagesMin * int64(cfg.MessageBytes), Logger: cfg.Logger})
	b.allClients = b.newAccount(fairshare.AccountConfig{Name: allClientsName, Sole: true})
	b.unidentified = b.newAccount(fairshare.AccountConfig{Name: unidentifiedName})
	b.anonymous = b.newAccount(fairshare.AccountConfig{Name: anonymousName, Ceiling: anonymousCeiling(cfg)})
	b.anonymous.anonymous = true
	b.inProcess = newClientConn(nil)
	return b
}

// Open says that the member serves calls. Until then every caller is anonymous.
func (b *Budget) Open(m Member) { b.opened.Store(&m) }

// member returns nil until Open.
func (b *Budget) member() Member {
	if m := b.opened.Load(); m != nil {
		return *m
	}
	return nil
}

// HasUsers reports whether the member serves calls and authentication is enabled.
func (b *Budget) HasUsers() bool {
	m := b.member()
	return m != nil && m.Auth().Enabled()
}

// MessageBytes returns Config.MessageBytes.
func (b *Budget) MessageBytes() int { return b.cfg.MessageBytes }
