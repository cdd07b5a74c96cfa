package fairshare

import (
	"cmp"
	"container/list"
	"log/slog"
	"math/bits"
	"sync"
	"sync/atomic"
)

// Kind is what an amount is taken for.
type Kind int

// The kinds. The first three are memory, in bytes.
const (
	Calls       Kind = iota // requests and responses
	Streams                 // open streams, their watchers, and calls that wait
	Events                  // messages of streams that are not written yet
	Work                    // writes until they are applied, and long reads
	Watches                 // their number
	Leases                  // grants that are not applied yet: see Hold.GrowBeside
	Connections             // their number
	kinds
)

// String returns the kind's name in the log.
func (k Kind) String() string {
	return [...]string{"call memory", "stream memory", "event memory", "work", "watches", "leases", "connections"}[k]
}

// Amounts has a number for each Kind.
type Amounts [kinds]int64

// Memory returns the sum of the kinds that are memory.
func (a Amounts) Memory() int64 { return a[Calls] + a[Streams] + a[Events] }

// Config configures a Pool.
type Config struct {
	// Caps are the capacities, all positive. That of memory is the sum of its three kinds.
	Caps Amounts
	// CallsMin is how much of its share of memory an account may use for Calls, however small that share is.
	CallsMin int64
	// Logger gets the refusals. It may be nil.
	Logger *slog.Logger
}

// Pool is all that a member's clients can hold. Its methods, and those of its accounts, are safe for concurrent use.
type Pool struct {
	log      *slog.Logger
	parts    [kinds]part
	refusals atomic.Uint64
}

// resource is one capacity, which one or more kinds draw on.
type resource struct {
	capacity int64
	parts    []*part

	mu      sync.Mutex // protects the fields below, and the counters and queues of its parts and their shares
	used    int64
	lasting int64 // the part of used that is Streams
	waiters int
}

// part is one kind's use of its resource.
type part struct {
	resource *resource
	kind     Kind
	cap      int64
	min      int64 // see Config.CallsMin

	used  int64
	turns list.List // of the *share that have waiters, in the order of their turns
}

// New returns an unused pool.
func New(cfg Config) *Pool {
	p := &Pool{log: cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))}
	memory := new(resource)
	for k := range kinds {
		r := memory
		if k > Events {
			r = new(resource)
		}
		p.parts[k] = part{resource: r, kind: k, cap: cfg.Caps[k]}
		r.capacity += cfg.Caps[k]
		r.parts = append(r.parts, &p.parts[k])
	}
	p.parts[Calls].min = cfg.CallsMin
	return p
}

// Used returns what all accounts hold.
func (p *Pool) Used() (used Amounts) {
	for k := range p.parts {
		part := &p.parts[k]
		part.resource.mu.Lock()
		used[k] = part.used
		part.resource.mu.Unlock()
	}
	return used
}

// AccountConfig configures an Account.
type AccountConfig struct {
	// Name is the user's name in the log.
	Name string
	// Sole says that the account stands for all clients, and need not leave room for another.
	Sole bool
	// Ceiling, unless zero, limits each kind.
	Ceiling int64
}

// Account is what one user holds. The pool keeps no list of them.
type Account struct {
	pool     *Pool
	cfg      AccountConfig
	shares   [kinds]share
	refusals atomic.Uint64
}

// share is one account's use of one kind. The resource's mutex protects it.
type share struct {
	account *Account
	part    *part
	held    int64
	total   *total

	queue
	refused refusalLog
}

// total is what an account holds of a resource.
type total struct{ held, lasting int64 }

// NewAccount returns an account that holds nothing.
func (p *Pool) NewAccount(cfg AccountConfig) *Account {
	a, memory := &Account{pool: p, cfg: cfg}, new(total)
	for k := range kinds {
		s := &a.shares[k]
		s.account = a
		s.part = &p.parts[k]
		s.total = memory
		if k > Events {
			s.total = new(total)
		}
	}
	return a
}

// Held returns what the account holds of a kind.
func (a *Account) Held(k Kind) int64 {
	s := &a.shares[k]
	s.part.resource.mu.Lock()
	defer s.part.resource.mu.Unlock()
	return s.held
}

// Max returns the most that the account can hold of a kind, when no other holds anything.
func (a *Account) Max(k Kind) int64 {
	_, limit := a.shares[k].limits(0)
	return limit
}

// limits is the share rule. It returns what the account may hold of the resource, and of this kind, while the other accounts
// hold others.
func (s *share) limits(others int64) (ofResource, ofKind int64) {
	cfg, capacity := &s.account.cfg, s.part.resource.capacity
	ofResource = max(capacity-others, 0)
	if !cfg.Sole {
		ofResource -= ofResource / 5
	}
	ofKind = ofResource
	if s.part.cap != capacity {
		high, low := bits.Mul64(uint64(ofResource), uint64(s.part.cap))
		scaled, _ := bits.Div64(high, low, uint64(capacity))
		ofKind = max(int64(scaled), min(s.part.min, ofResource))
	}
	if cfg.Ceiling != 0 {
		ofKind = min(ofKind, cfg.Ceiling)
	}
	return ofResource, ofKind
}

// fitsLocked reports whether the rule allows n more now. limit is the account's present limit for the kind.
func (s *share) fitsLocked(n int64) (fits bool, limit int64) {
	ofResource, ofKind := s.limits(s.part.resource.used - s.total.held)
	return s.held+n <= ofKind && s.total.held+n <= ofResource, ofKind
}

// canFitLocked reports whether the rule allows n once everything but Streams has been returned.
func (s *share) canFitLocked(n int64) bool {
	ofResource, ofKind := s.limits(s.part.resource.lasting - s.total.lasting)
	return n <= ofKind && s.total.lasting+n <= ofResource
}

// addLocked changes what the share holds by n.
func (s *share) addLocked(n int64) {
	r := s.part.resource
	s.held += n
	s.total.held += n
	s.part.used += n
	r.used += n
	if s.part.kind == Streams {
		s.total.lasting += n
		r.lasting += n
	}
}
