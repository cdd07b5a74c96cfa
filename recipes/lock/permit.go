package lock

import (
	"github.com/latchkey-go/latchkey/client"
)

// Permit is one acquisition of a semaphore's permits. It has the methods of [Held] except Token, because holders
// overlap and their order says nothing about which is stale. It is safe for concurrent use.
type Permit struct {
	*handle
	sem *Semaphore
}

// Name returns the semaphore's name.
func (p *Permit) Name() string { return p.sem.Name() }

// Key returns the key of this acquisition, without the client's namespace.
func (p *Permit) Key() string { return p.hold.claim.Key(0) }

// Guard returns the condition that holds exactly as long as the permits are held.
// See [Held.Guard].
func (p *Permit) Guard() client.Compare { return p.hold.claim.Guard()[0] }

// Permits returns the number of permits held.
func (p *Permit) Permits() int64 { return p.hold.permits }
