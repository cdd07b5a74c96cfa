//go:build integration

package holds

import (
	"context"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/recipes/lock"
)

const (
	name      = "report"
	lockDelay = 5 * time.Second
)

// work is the code of the user that relies on a hold. It returns the error of its context.
type work func(ctx context.Context) error

// program takes a hold, calls w, and gives the hold up when w has returned.
type program func(ctx context.Context, p *process, w work) error

// trait is something in which the rules for a kind differ from those for a lock's handle.
type trait uint8

const (
	// function means that the recipe calls the work, so Client.Close waits for it longer.
	function trait = 1 << iota
	// consumer means that the hold is on a job or message, which goes back one stop time after the consumer was canceled.
	consumer
	// id means that the hold is on a registered id, which is kept for only the stop time after the session has ended.
	id
	// delayed means that a crash starts lockDelay.
	delayed
	// action means that the work is a barrier's action, which is kept for a TTL after its party has left.
	action
	// assigned means that the holder's process gets the item again in its next session, and first waits for its own work.
	assigned
)

// kind is a row of the matrix: one way to hold something.
type kind struct {
	name   string // of the exported function that it covers, and after a comma of a variant
	traits trait
	hold   program
	next   program                                     // what the second process runs, if not hold
	feed   func(context.Context, *client.Client) error // if set, it stores the job or message
}

func (k kind) is(t trait) bool { return k.traits&t != 0 }

var kinds = []kind{
	{name: "lock.Lock.Do", traits: function, hold: doLock()},
	{name: "lock.Lock.Do,WithDelay", traits: function | delayed, hold: doLock(lock.WithDelay(lockDelay))},
	{name: "lock.Lock.Do,WithReentrant", traits: function, hold: doNested},
	{name: "lock.Lock.Acquire", hold: withLock((*lock.Lock).Acquire)},
	{name: "lock.Lock.TryAcquire", hold: withLock((*lock.Lock).TryAcquire), next: doLock()},
	{name: "lock.DoAll", traits: function, hold: doAll},
	{name: "lock.AcquireAll", hold: withAll(lock.AcquireAll)},
	{name: "lock.TryAcquireAll", hold: withAll(lock.TryAcquireAll), next: doAll},
	{name: "lock.RWLock.Do", traits: function, hold: doWrite, next: doRead},
	{name: "lock.RWLock.RDo", traits: function, hold: doRead, next: doWrite},
	{name: "lock.RWLock.Lock", hold: withRW((*lock.RWLock).Lock), next: doWrite},
	{name: "lock.RWLock.TryLock", hold: withRW((*lock.RWLock).TryLock), next: doRead},
	{name: "lock.RWLock.RLock", hold: withRW((*lock.RWLock).RLock), next: doWrite},
	{name: "lock.RWLock.TryRLock", hold: withRW((*lock.RWLock).TryRLock), next: doWrite},
	{name: "lock.RWLock.ULock", hold: withRW((*lock.RWLock).ULock)},
	{name: "lock.UpgradeableHeld.Upgrade", hold: withHandle(upgrade), next: doRead},
	{name: "lock.WriteHeld.Downgrade", hold: withHandle(downgrade), next: doWrite},
	{name: "lock.Semaphore.Do", traits: function, hold: doPermits},
	{name: "lock.Semaphore.Acquire", hold: withPermits((*lock.Semaphore).Acquire)},
	{name: "lock.Semaphore.TryAcquire", hold: withPermits((*lock.Semaphore).TryAcquire), next: doPermits},
	{name: "election.Election.Run", traits: function, hold: lead},
	{name: "election.Election.Campaign", hold: campaign},
	{name: "barrier.Double.Enter", hold: enter(leave)},
	{name: "barrier.Double.Enter,Fail", hold: enter(fail)},
	{name: "barrier.Cyclic.Join", hold: joinCyclic},
	{name: "barrier.WithAction", traits: function | action, hold: act},
	{name: "barrier.Phaser.Register", hold: registerInPhaser, next: awaitPhase},
	{name: "barrier.Gate.Hold", hold: holdGate, next: awaitGate},
	{name: "membership.Partitioner.Run", traits: function | assigned, hold: share},
	{name: "membership.Join", traits: id, hold: joinGroup},
	{name: "discovery.Register", traits: id, hold: registerInstance},
	{name: "queue.Queue.Run", traits: function | consumer, hold: handleJobs, feed: enqueue},
	{name: "queue.Queue.Jobs", traits: function | consumer, hold: loopOverJobs, feed: enqueue},
	{name: "queue.Queue.Receive", traits: consumer, hold: receiveJob, next: handleJobs, feed: enqueue},
	{name: "pubsub.Group.Run", traits: function | consumer, hold: handleMessages, feed: publish},
	{name: "pubsub.Group.Batches", traits: function | consumer, hold: loopOverBatches, feed: publish},
}

// under calls w with a context that ends with ctx or with the handle's.
func (w work) under(ctx, handle context.Context) error {
	joined, cancel := ctxjoin.WithCancel(handle, ctx)
	defer cancel()
	return w(joined)
}
