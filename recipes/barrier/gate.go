package barrier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/callback"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// Gate blocks all waiters until it is opened. It is closed while its key exists, so it works with etcd's
// recipe.Barrier. It has one holder: the client that has closed it. A Gate has no state of its own and is safe for
// concurrent use.
type Gate struct {
	client  *client.Client
	name    string
	session *client.Session
	err     error // what is wrong with the arguments; each call returns it
}

// NewGate returns the named gate without contacting the cluster. With [WithSession], a gate that it closes opens when
// the session ends; otherwise only Open opens it. If the name is invalid, every call returns [ErrName].
//
// A gate has no parties, so with [WithMember], [WithOnLoss] or [WithAction] every call returns [ErrOption].
func NewGate(c *client.Client, name string, opts ...Option) *Gate {
	o := newOptions(options{}, opts)
	err := cmp.Or(layout.CheckGateName(ErrName, name), checkGateOptions(name, o))
	return &Gate{client: c, name: name, session: o.session, err: err}
}

// checkGateOptions returns an error for an option that needs parties.
func checkGateOptions(name string, o options) error {
	var reason string
	switch {
	case o.hasName:
		reason = "WithMember for NewGate; remove it, because a gate has no parties"
	case o.hasOnLoss:
		reason = "WithOnLoss for NewGate; use WithSession to open the gate when its holder is lost"
	case o.action != nil:
		reason = "WithAction for NewGate; use NewCyclic to run an action"
	default:
		return nil
	}
	return fmt.Errorf("gate %q: %w: %s", name, ErrOption, reason)
}

// Name returns the gate's name, which is its key.
func (g *Gate) Name() string { return g.name }

// Hold closes the gate, and makes this client its holder. While another client holds the gate and lives, Hold returns a
// [*HeldError]. The holder itself can call it again. It is a request.
//
// A holder lives until its lease ends: at once after [client.Client.Close], and a TTL after a crash. Hold then takes the gate
// over without opening it. A holder whose session has expired in an outage becomes the holder again when it reconnects, unless
// another has taken over. With [WithSession], the hold ends with that session. So does the gate, unless it was closed
// without a session too.
//
// When that session or its client is closed, the gate stays closed until this client calls Open, at most for the stop time.
// After a loss of the session, the limit is a TTL. The client keeps the lease that long even if another has opened the gate.
//
// Errors include ctx's error, with [client.ErrUncertain] if the gate may have been closed, [ErrLost] if the session of
// WithSession has ended, and [ErrConflict] if the key has other data.
func (g *Gate) Hold(ctx context.Context) error {
	if g.err != nil {
		return g.err
	}
	if g.session != nil && g.session.Err() != nil {
		return &LostError{Name: g.name, Reason: g.session.Err(), At: time.Now()}
	}
	session := g.session // with which the holder lives
	permanent := false
	// Not a plain transaction, which could be repeated as well: one that arrives late
	// would close a gate that was opened since, and no caller would know.
	err := g.client.Update(ctx, func(tx *client.Tx) (err error) {
		if g.session == nil {
			session, err = lifecycle.Session(tx.Context(), g.client, nil)
			if err != nil {
				return err
			}
		}
		permanent, err = g.stageHold(tx, session)
		return err
	}, client.ExactlyOnce())
	if session != nil && (err == nil || errors.Is(err, client.ErrUncertain)) {
		g.remember(session)
	}
	if errors.Is(err, client.ErrLeaseNotFound) && g.session != nil {
		err = &LostError{Name: g.name, Reason: client.ErrSessionRevoked, At: time.Now()}
	}
	if errors.Is(err, client.ErrUncertain) {
		g.deleteAfterSession()
	}
	if err != nil {
		return fmt.Errorf("hold gate %q: %w", g.name, err)
	}
	holds, name := g.holds()
	if permanent {
		holds.remove(name)
		return nil
	}
	unownedGates(g.session).removeUnowned(name, g.session)
	if err := holds.add(name, g.session); err != nil {
		g.deleteAfterSession()
		return &LostError{Name: g.name, Reason: err, At: time.Now()}
	}
	return nil
}

// stageHold writes this client as the holder, and reports whether the gate stays closed after the end of session.
func (g *Gate) stageHold(tx *client.Tx, session *client.Session) (permanent bool, err error) {
	kv, err := tx.Get(g.name)
	closed := err == nil
	if closed {
		err = g.checkHoldable(tx.Context(), kv)
	}
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return false, err
	}
	permanent = g.session == nil || closed && kv.Lease == 0
	lease := session.ID()
	if permanent {
		lease = 0
	}
	value := g.self(session).encode()
	isHeld := closed && kv.Lease == lease && bytes.Equal(kv.Value, value)
	if !isHeld || historyOf(g.client).wasOpened(g.fullName()) { // the write voids an Open that is still in flight
		tx.Put(g.name, value, client.WithLease(lease))
	}
	return permanent, nil
}

// Open opens the gate for current and future waiters. It does nothing if the gate is open. Errors include ctx's error,
// with [client.ErrUncertain] if the gate may have been opened. It is a request.
//
// The holder can open the gate, and so can a client that has never held it. If another client has closed the gate since this
// one's Hold, and no Open has succeeded in between, Open changes nothing, and returns [ErrLost] with [ErrHeld]. After a success or
// that error, Open changes nothing and returns nil while the other holder lives, and opens the gate afterwards. A client remembers
// the last 4,096 gates that it has held and opened.
//
// Once the session of [WithSession] has ended, Open also leaves another hold of the same client unchanged, and returns [ErrLost].
// If that session is lost and still has the gate, Open first waits until one stop time after the loss. If it then fails, the gate
// opens in the background.
//
// If ctx has already ended, the holder's work may be unfinished. Open then opens only a gate that the session of
// [WithSession] holds. Without that option, it logs and returns ctx's error.
//
// If Open is deferred directly, a panic leaves a gate without [WithSession] closed, as a crash would, and is logged.
func (g *Gate) Open(ctx context.Context) error {
	if g.err != nil {
		return g.err
	}
	if g.session == nil && callback.DeferredInPanic() {
		return refuseInPanic(g.client, g.name)
	}
	err := g.awaitStopTime(ctx)
	if err == nil {
		err = g.openAndRelease(ctx)
	}
	if err != nil {
		g.deleteAfterSession()
		return fmt.Errorf("open gate %q: %w", g.name, err)
	}
	return nil
}

// awaitStopTime ends the hold of a lost session, and waits until its gate may open, because a goroutine may still be working
// behind it. The wait precedes the request, and so does not count against its timeout.
func (g *Gate) awaitStopTime(ctx context.Context) error {
	if g.session == nil || !errors.Is(g.session.Err(), client.ErrSessionLost) {
		return nil
	}
	holds, name := g.holds()
	holds.removeOwn(name, g.session) // the holder has finished, although the outage may delay its request
	wait := lifecycle.StopTimeLeft(g.session)
	if wait == 0 {
		return nil
	}
	ctx, cancel := ctxjoin.WithoutCancelFrom(ctx, g.session.Context())
	defer cancel()
	ctx, cancelLate := lifecycle.GivingUp(ctx, g.session.Context(), g.client) // if ctx has ended for another reason than the loss
	defer cancelLate()
	stopping, stop := context.WithTimeout(ctx, wait)
	defer stop()
	kv, _, err := readKey(stopping, g.client, g.name)
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrClosed) || err == nil && kv.Lease != g.session.ID() {
		return nil // Open deletes no key of the session
	}
	select {
	case <-stopping.Done():
	case <-g.client.Closing().Done():
		return fmt.Errorf("%w: the session is lost, so the gate opens when its lease ends: %w", client.ErrUncertain, client.ErrClosed)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: the session is lost, so the gate opens after the stop time: %w", client.ErrUncertain, retry.Why(ctx))
	}
	return nil
}

// openAndRelease opens the gate, and ends this client's hold of it.
func (g *Gate) openAndRelease(ctx context.Context) (err error) {
	holds, name := g.holds()
	switch {
	case ctx.Err() == nil:
		err = g.open(ctx)
		if !errors.Is(err, ErrHeld) && (errors.Is(err, ErrLost) || g.session != nil && g.session.Err() != nil) {
			holds.removeOwn(name, g.session)
		} else {
			holds.remove(name)
		}
	case g.session != nil:
		err = g.giveUp(ctx)
		holds.removeOwn(name, g.session)
	default:
		err = retry.Why(ctx)
		reporter.For(g.client, g.name).Log.Warn("gate is not opened, because the context of Open has ended", "cause", err)
	}
	return err
}

// deleteAfterSession is for a call that has failed and may have left the gate closed by g.session. It opens that gate when the
// session has ended, unless it is held again. The key counts as a holder's, because the program may rely on the closed gate.
func (g *Gate) deleteAfterSession() {
	if g.session == nil {
		return
	}
	ours := []client.Compare{client.Lease(g.name).Equal(g.session.ID())}
	open := client.OpTxn(ours, []client.Op{client.OpDelete(g.name)}, nil)
	remains := lifecycle.Remains{Client: g.client, Session: g.session, Attempt: lifecycle.Commit(g.client, open), Held: true}
	_, name := g.holds()
	unownedGates(g.session).addUnowned(name, g.session, remains.Delete)
}

// open ends the hold that the gate has now, unless this client is a former holder that must spare it.
func (g *Gate) open(ctx context.Context) error {
	ctx, cancel := retry.Bounded(ctx, g.client)
	defer cancel()
	history := historyOf(g.client)
	hold, isReleased := history.beginOpen(g.fullName())
	kv, epoch, err := readKey(ctx, g.client, g.name)
	if errors.Is(err, client.ErrNotFound) {
		history.release(hold)
		return nil
	}
	if err == nil && g.session != nil && kv.Lease != g.session.ID() {
		err = g.checkSession(ctx) // after the read, which may have outlasted the session
	}
	if err != nil {
		return err
	}
	holder, _ := holderOf(kv)
	isFormer := hold != nil && !g.isOwn(holder)
	if isFormer {
		history.release(hold)
		if !isReleased {
			return g.lostTo(holder)
		}
		lives, err := g.holderLives(ctx, kv)
		if lives {
			reporter.For(g.client, g.name).Log.Warn("gate is not opened, because another client holds it now", "holder", holder.Name)
		}
		if lives || err != nil {
			return err
		}
	}
	err = retry.Do(ctx, func() error { return g.deleteHold(ctx, kv, epoch, isFormer) })
	if err == nil || errors.Is(err, ErrLost) {
		history.release(hold)
	}
	return err
}

// deleteHold deletes the gate while it has the holder of kv. A request that is repeated or arrives late spares a later hold.
// A former holder also spares a renewal, which shows that the holder lives again.
func (g *Gate) deleteHold(ctx context.Context, kv client.KV, epoch uint64, isFormer bool) error {
	holder, _ := holderOf(kv)
	for {
		res, err := g.client.Txn().InEpoch(epoch).
			If(client.ModRevision(g.name).Equal(kv.ModRevision)).Then(client.OpDelete(g.name)).Else(client.OpGet(g.name)).
			Commit(ctx)
		if err != nil || res.Succeeded || len(res.Results[0].Get.KVs) == 0 {
			return err
		}
		now := res.Results[0].Get.KVs[0]
		next, _ := holderOf(now)
		stayedClosed := now.CreateRevision == kv.CreateRevision
		if stayedClosed && g.isOwn(holder) && !g.isOwn(next) {
			return g.lostTo(next)
		}
		isRenewed := stayedClosed && now.Lease == kv.Lease && next.Client == holder.Client
		if !isRenewed || isFormer {
			return nil
		}
		kv = now
	}
}

// checkSession returns a *LostError if g.session has ended. It asks the cluster, because a session learns of its
// revocation only at its next renewal.
func (g *Gate) checkSession(ctx context.Context) error {
	if err := g.session.Err(); err != nil {
		return &LostError{Name: g.name, Reason: err, At: time.Now()}
	}
	lives, err := leaseExists(ctx, g.client, g.session.ID())
	if err == nil && !lives {
		return &LostError{Name: g.name, Reason: client.ErrSessionRevoked, At: time.Now()}
	}
	return err
}

// giveUp opens the gate only if g.session holds it, as the end of that session would.
func (g *Gate) giveUp(ctx context.Context) error {
	ctx, cancel := lifecycle.GivingUp(ctx, g.session.Context(), g.client)
	defer cancel()
	return g.client.Update(ctx, func(tx *client.Tx) error {
		kv, err := tx.Get(g.name)
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		if err == nil && kv.Lease == g.session.ID() {
			tx.Delete(g.name)
		}
		return err
	})
}

// readKey returns a key, and the client's epoch from before the read.
func readKey(ctx context.Context, c *client.Client, key string) (kv client.KV, epoch uint64, err error) {
	err = retry.Do(ctx, func() (err error) {
		epoch = c.Epoch()
		kv, err = c.GetOne(ctx, key)
		return err
	})
	return kv, epoch, err
}

// Closed reports whether the gate is closed. It is a request.
func (g *Gate) Closed(ctx context.Context) (bool, error) {
	if g.err != nil {
		return false, g.err
	}
	res, err := g.client.Get(ctx, g.name, client.CountOnly())
	if err != nil {
		return false, fmt.Errorf("read gate %q: %w", g.name, err)
	}
	return res.Count > 0, nil
}

// Wait returns once the gate is open, or has been open at any time since the call. It outlasts outages, and fails only
// with ctx's error or a permanent one. It is a wait.
func (g *Gate) Wait(ctx context.Context) error {
	if g.err != nil {
		return g.err
	}
	span := reporter.Wait(ctx, g.client, g.name)
	err := awaitKey(ctx, g.client, follow.Config{Key: g.name}, client.EventDelete)
	err = span.End(err)
	if err != nil {
		return fmt.Errorf("wait at gate %q: %w", g.name, err)
	}
	return nil
}

// awaitKey returns when a key is there, or is not, as after an event of the given type;
// or was at some moment since the call.
func awaitKey(ctx context.Context, c *client.Client, conf follow.Config, what client.EventType) error {
	conf.Watch = []client.WatchOption{client.WithoutPuts()}
	if what == client.EventPut {
		conf.Watch = []client.WatchOption{client.WithoutDeletes()}
	}
	for u, err := range follow.Changes(ctx, c, conf) {
		if err != nil || len(u.Events) > 0 || u.Reset && (len(u.KVs) > 0) == (what == client.EventPut) {
			return err
		}
	}
	return nil
}

// holds returns the client's holds, and the gate's name among them.
func (g *Gate) holds() (holds *gateHolds, name string) {
	return client.Local[gateHolds](g.client), g.fullName()
}

// fullName returns the gate's name with the client's namespace.
func (g *Gate) fullName() string { return g.client.Prefix() + g.name }
