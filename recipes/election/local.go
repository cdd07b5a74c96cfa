package election

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

const (
	// campaignPatience is how long a starting program may call IsLeader before it campaigns.
	campaignPatience = 30 * time.Second
	// earlyCallsIdle is how long such calls are remembered. It covers a daily schedule.
	earlyCallsIdle = 48 * time.Hour
)

// localTerm is the last term that an Election value has won.
type localTerm struct {
	campaigned atomic.Bool // the value has tried to win one

	mu    sync.Mutex      // protects the fields below
	valid func() bool     // the term's Valid; nil before the first term
	ctx   context.Context // the term's, or that of Run's function
}

// set makes a term the last one. A term that has ended is ignored, because a later one may be there already.
func (t *localTerm) set(ctx context.Context, valid func() bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if valid() {
		t.ctx, t.valid = ctx, valid
	}
}

func (t *localTerm) leads() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.valid != nil && t.ctx.Err() == nil && t.valid()
}

// earlyCalls records a client's calls of IsLeader on values of one election that have not campaigned.
type earlyCalls struct {
	first  time.Time
	warned sync.Once
}

// warnWithoutCampaign logs once that a program keeps asking a value that cannot lead. Another value's term cannot count
// instead, because two values in one process may be rivals.
func (e *Election[T]) warnWithoutCampaign() {
	if e.last.campaigned.Load() {
		return
	}
	calls, release := shared.NewRef(e.client, e.name, shared.Config[earlyCalls]{
		New: func() *earlyCalls { return &earlyCalls{first: time.Now()} }, Idle: earlyCallsIdle,
	}).Hold()
	defer release()
	if time.Since(calls.first) >= campaignPatience {
		calls.warned.Do(func() {
			reporter.For(e.client, e.name).Log.Warn("IsLeader fails because its Election value has not campaigned; call Run on the same value")
		})
	}
}

// IsLeader returns nil while a Campaign or Run of this Election value leads, and otherwise [ErrNotLeader]. Like
// [Leadership.Valid], it makes no request and checks the lease's local deadline, so it is right immediately after a pause
// of the process. It ignores ctx. With it, an Election is an Elector for github.com/go-co-op/gocron. A tick during a
// change of leader can be missed, or repeated if the hosts' clocks differ. A lock's OncePer prevents the repetition.
//
// Under Run it returns ErrNotLeader once the function's context has ended, so that no new work starts while the function
// finishes. After Campaign, a step-down request changes nothing until the caller resigns.
//
// Calls on a value that has not campaigned log a warning if they continue for 30 s.
func (e *Election[T]) IsLeader(context.Context) error {
	if !e.last.leads() {
		e.warnWithoutCampaign()
		return fmt.Errorf("election %q: %w", e.name, ErrNotLeader)
	}
	return nil
}

// ReadyHandler returns a handler that responds with 200 while [Election.IsLeader] returns nil, and otherwise with 503.
// As a readiness or load-balancer check, it directs traffic to the leader.
func (e *Election[T]) ReadyHandler() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", "no-store")
		if e.IsLeader(r.Context()) != nil {
			http.Error(w, ErrNotLeader.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "leader")
	})
}
