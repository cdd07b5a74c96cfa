package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/ctxjoin"
	"github.com/latchkey-go/latchkey/internal/traceback"
	"github.com/latchkey-go/latchkey/recipes/barrier"
)

var errPartyGaveUp = errors.New("it has released the barrier without finishing")

// arrival is [barrier.Arrival] in JSON.
type arrival struct {
	Index   int      `json:"index"`
	Parties int      `json:"parties"`
	Members []string `json:"members"`
}

// waitAtGate responds when the gate is open.
func (a *Agent) waitAtGate(r *request) error {
	gate := barrier.NewGate(a.client, r.name)
	err := a.passGate(r, gate)
	if errors.Is(err, errWaited) {
		return fmt.Errorf("gate %q is closed: %w", r.name, err)
	}
	if err != nil {
		return err
	}
	return r.write(http.StatusNoContent, "", nil)
}

func (a *Agent) passGate(r *request, gate *barrier.Gate) error {
	if r.immediate() {
		isClosed, err := gate.Closed(r.Context())
		if isClosed {
			return errWaited
		}
		return err
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	if err := gate.Wait(ctx); err != nil {
		return cause(ctx, err)
	}
	return nil
}

// enterBarrier holds a party of a double barrier. Every end but the verdict leave breaks the barrier.
func (a *Agent) enterBarrier(r *request) error {
	if err := r.require("parties"); err != nil {
		return err
	}
	if r.immediate() {
		return errImmediate
	}
	ctx, cancel := a.waiting(r)
	defer cancel()
	session, done, err := a.sessions.getLive(ctx, r.ttl)
	if err != nil {
		return cause(ctx, err)
	}
	defer done()
	double := barrier.NewDouble(a.client, r.name, r.number("parties"), r.partyOptions(session)...)
	inside, err := r.enterWhilePresent(ctx, double)
	if err != nil {
		return a.withArrivals(r, cause(ctx, err))
	}
	arrived := inside.Arrival()
	h := &hold{ctx: inside.Context(), remaining: inside.Remaining, ttl: r.ttl, session: session}
	h.first = line{Token: arrived.Token, Arrival: &arrival{arrived.Index, arrived.Parties, arrived.Members}}
	h.finish = func(ctx context.Context, v verdict) error { return finishParty(ctx, inside, v) }
	h.abandon = func(ended error) {
		a.logAbandoned(r, h, ended)
		_ = inside.Fail(context.Background(), ended) // after an error it goes on in the background
	}
	return a.keepOwn(r, h)
}

// enterWhilePresent counts the caller of a stream as a party only while its pings arrive. The agent would otherwise vouch
// for a caller that has died, or that has given up on its connection and enters a second time.
func (r *request) enterWhilePresent(ctx context.Context, double *barrier.Double) (*barrier.Inside, error) {
	if r.call == nil {
		return double.Enter(ctx)
	}
	for {
		pinging := r.call.stream.awaitPeriod(ctx)
		if pinging == nil {
			return nil, context.Cause(ctx)
		}
		present, cancel := ctxjoin.WithCancel(ctx, pinging)
		inside, err := double.Enter(present)
		cancel()
		if pinging.Err() == nil || !errors.Is(err, context.Canceled) {
			return inside, err
		}
	}
}

func (r *request) partyOptions(session *client.Session) []barrier.Option {
	opts := []barrier.Option{barrier.WithMember(cmp.Or(r.query.Get("member"), r.caller.String()))}
	if r.ttl > 0 {
		opts = append(opts, barrier.WithSession(session))
	}
	return opts
}

func finishParty(ctx context.Context, inside *barrier.Inside, v verdict) error {
	switch v.event {
	case eventLeft:
		return asLeaveError(inside.Leave(ctx))
	case eventFailed:
		return inside.Fail(ctx, errors.New(traceback.Strip(v.cause.Error())))
	}
	return inside.Fail(ctx, errPartyGaveUp)
}

// asLeaveError keeps the recipe's reason, except that a lost party is a lost hold.
func asLeaveError(err error) error {
	if errors.Is(err, barrier.ErrLost) {
		return err
	}
	return asRecipeError(err)
}

// withArrivals adds the other parties to the error of a wait that has ended, if the cluster names them.
func (a *Agent) withArrivals(r *request, err error) error {
	if !errors.Is(err, errWaited) {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), waitMin)
	defer cancel()
	info, failure := barrier.Inspect(ctx, a.client, r.name)
	if failure != nil {
		return err
	}
	return fmt.Errorf("%w: barrier %q needs %d parties, and has %d besides this one", err, r.name, r.number("parties"), info.Arrived)
}
