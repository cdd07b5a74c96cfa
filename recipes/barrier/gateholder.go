package barrier

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/lifecycle"
	"github.com/latchkey-go/latchkey/recipes/internal/retry"
)

// gateHolder is the value of a closed gate. The holder is part of the gate's own key, so whoever deletes that key removes
// the holder too.
//
// The holder lives while its lease exists. A lease never returns, so a write that follows its end only has to compare the key.
type gateHolder struct {
	Name   string         `json:"holder"` // for people to read
	Client string         `json:"client"` // gateHistory.id
	Lease  client.LeaseID `json:"lease"`
}

// holderOf returns the holder of a closed gate. ok is false if the value is no gate's. A writer that does not name itself, such
// as etcd's recipe, is known only by the key's lease, if there is one.
func holderOf(kv client.KV) (holder gateHolder, ok bool) {
	unnamed := gateHolder{Lease: kv.Lease}
	if len(kv.Value) == 0 {
		return unnamed, true
	}
	if json.Unmarshal(kv.Value, &holder) != nil || holder.Client == "" || holder.Lease == 0 {
		return unnamed, false
	}
	if kv.Lease != 0 && kv.Lease != holder.Lease {
		return unnamed, true
	}
	return holder, true
}

func (h gateHolder) encode() []byte {
	b, err := json.Marshal(h)
	if err != nil {
		panic(fmt.Sprintf("barrier: encode %+v: %v", h, err)) // it has numbers and strings only
	}
	return b
}

// self returns this client as a holder that lives with session.
func (g *Gate) self(session *client.Session) gateHolder {
	return gateHolder{Name: processName(), Client: historyOf(g.client).id(), Lease: session.ID()}
}

// isOwn reports whether holder is this client, or shares the session of WithSession.
func (g *Gate) isOwn(holder gateHolder) bool {
	return holder.Client == historyOf(g.client).id() || g.session != nil && holder.Lease == g.session.ID()
}

// heldBy returns the error that names another holder.
func (g *Gate) heldBy(holder gateHolder) error {
	if holder.Name == "" && holder.Lease != 0 {
		holder.Name = "lease " + holder.Lease.String()
	}
	return &HeldError{Name: g.name, Holder: holder.Name}
}

// lostTo returns the error of a hold that has passed to another holder.
func (g *Gate) lostTo(holder gateHolder) error {
	return &LostError{Name: g.name, Reason: g.heldBy(holder), At: time.Now()}
}

// checkHoldable returns an error unless this client may become the holder of a closed gate.
func (g *Gate) checkHoldable(ctx context.Context, kv client.KV) error {
	holder, ok := holderOf(kv)
	if !ok {
		return &ConflictError{Name: g.name, Theirs: "unrecognized data", Ours: "a gate"}
	}
	if g.isOwn(holder) {
		return nil
	}
	lives, err := g.holderLives(ctx, kv)
	if lives {
		return g.heldBy(holder)
	}
	return err
}

// holderLives reports whether a closed gate has a known holder whose lease exists.
func (g *Gate) holderLives(ctx context.Context, kv client.KV) (bool, error) {
	holder, _ := holderOf(kv)
	switch {
	case kv.Lease != 0:
		return true, nil
	case holder.Lease == 0:
		return false, nil
	}
	return leaseExists(ctx, g.client, holder.Lease)
}

func leaseExists(ctx context.Context, c *client.Client, lease client.LeaseID) (bool, error) {
	err := retry.Do(ctx, func() error {
		_, err := c.TimeToLive(ctx, lease)
		return err
	})
	if errors.Is(err, client.ErrLeaseNotFound) {
		return false, nil
	}
	return err == nil, err
}

// remember records that this client holds the gate, or may, and lives with session.
func (g *Gate) remember(session *client.Session) {
	hold := historyOf(g.client).add(g.fullName())
	if g.session == nil {
		g.outlast(hold, session)
	}
}

// outlast makes the client remain the holder when an outage ends its default session. After a revocation it does not, so that
// an operator can end a hold and leave the gate closed.
func (g *Gate) outlast(hold *pastHold, session *client.Session) {
	historyOf(g.client).follow(hold, session, func() {
		if !errors.Is(session.Err(), client.ErrSessionExpired) {
			return
		}
		_ = g.client.Go(func(ctx context.Context) { // fails only after Close
			err := retry.Loop(ctx, nil, func() error { return g.renew(ctx, hold) })
			if err != nil && !errors.Is(err, client.ErrClosed) && ctx.Err() == nil {
				log := reporter.For(g.client, g.name).Guarded().Log
				log.Warn("gate stays closed, but its hold was not renewed after an outage, so another client can take it over", "error", err)
			}
		})
	})
}

// renew moves this client's hold to its new default session, unless the gate was opened or taken over.
func (g *Gate) renew(ctx context.Context, hold *pastHold) error {
	session, err := lifecycle.Session(ctx, g.client, nil)
	if err != nil {
		return err
	}
	holds := false
	err = g.client.Update(ctx, func(tx *client.Tx) error {
		kv, err := tx.Get(g.name)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		holder, _ := holderOf(kv)
		holds = g.isOwn(holder) && kv.Lease == 0
		if holds && holder.Lease != session.ID() {
			tx.Put(g.name, g.self(session).encode())
		}
		return nil
	})
	if err == nil && holds {
		g.outlast(hold, session)
	}
	return err
}
