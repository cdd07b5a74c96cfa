package barrier

import (
	"sync/atomic"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/caller"
	"github.com/latchkey-go/latchkey/internal/layout"
)

const (
	// partiesMax bounds the parties of a barrier: their list is one value in the store.
	partiesMax = 4096
	// memberBytesMax bounds what WithMember puts into each key; the rest is cut off.
	memberBytesMax = 128
	// reasonBytesMax bounds the reason of a failed action or member.
	reasonBytesMax = 4096
)

// Option is an option of the constructors.
type Option func(*options)

type options struct {
	session *client.Session
	name    string
	onLoss  LossPolicy
	action  Action

	hasName   bool // WithMember was given
	hasOnLoss bool // WithOnLoss was given
}

// WithSession binds parties, or a closed gate, to s. By default parties use the client's session, and a gate uses none.
func WithSession(s *client.Session) Option { return func(o *options) { o.session = s } }

// WithMember sets the name that other parties see, truncated to 128 bytes. Names need not be unique. Default: the host
// name and process id.
func WithMember(name string) Option { return func(o *options) { o.name = name } }

// WithOnLoss sets what happens to a generation when a party is lost. All parties must use the same policy. Default:
// Break, or Shrink for a phaser.
func WithOnLoss(p LossPolicy) Option {
	return func(o *options) {
		o.onLoss = p
		o.hasOnLoss = true
	}
}

// WithAction makes one party of a cyclic barrier run a after all have arrived and before any continues. All parties
// must pass the same action, because any of them may be chosen. An error, a panic or runtime.Goexit breaks the barrier.
// Other kinds of barrier refuse the option with [ErrOption].
//
// The action runs once per generation, unless its process dies or loses its session. Another party then runs it again.
// The first run's context ends with a cause, its transactions ([Trip.Txn]) fail, and its token ([Arrival.Token], or
// [fence.FromContext] with the barrier's name) is smaller than the second run's.
func WithAction(a Action) Option { return func(o *options) { o.action = a } }

func newOptions(o options, opts []Option) options {
	for _, opt := range opts {
		opt(&o)
	}
	o.hasName = o.name != ""
	if !o.hasName {
		o.name = processName()
	}
	o.name = layout.TruncateText(o.name, memberBytesMax)
	return o
}

// processName is the default name of a party, and the name of a gate's holder.
func processName() string { return caller.Self().String() }

// lastID makes members' ids unique in the process; a session belongs to one.
var lastID atomic.Uint64
