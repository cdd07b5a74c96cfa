package renew

import (
	"context"
	"math"
	"time"
)

// The attempt after the first failure starts at once. Later ones wait a twentieth of the shortest TTL, at least retryMin.
const (
	retryPart = 20
	retryMin  = 100 * time.Millisecond
)

// attempt is one try to open and use a stream. Renewer.mu protects its fields.
type attempt struct {
	cancel context.CancelFunc // immutable
	member Member             // nil until opening has succeeded or failed
	stream Stream             // nil until open, and immutable from then on
	failed bool
}

func (a *attempt) open() bool { return a != nil && a.stream != nil }

// connectLocked starts an attempt.
func (r *Renewer) connectLocked() {
	ctx, cancel := context.WithCancel(r.cfg.Context)
	a := &attempt{cancel: cancel}
	if r.cfg.Go(func() { r.receive(ctx, a) }) {
		r.attempt = a
		return
	}
	cancel()
	r.retryAt = math.MaxInt64 // the leases are about to end
}

// abandonLocked gives up the current attempt. Its outstanding renewals are due again.
func (r *Renewer) abandonLocked(now Instant) {
	a := r.attempt
	r.attempt = nil
	a.cancel()
	if a.member != nil {
		a.member.Leave()
	}
	shortest := time.Duration(math.MaxInt64)
	for _, l := range r.leases {
		if l.outstanding {
			l.outstanding, l.dueAt = false, now.Mono
		}
		shortest = min(shortest, l.TTL())
	}
	r.retryAt = now.Mono
	if r.failures > 0 {
		r.retryAt += max(retryMin, shortest/retryPart)
	}
	r.failures++
}

// receive runs an attempt, and records its end.
func (r *Renewer) receive(ctx context.Context, a *attempt) {
	var failure error
	if member, err := r.cfg.Cluster.Pick(ctx); err == nil {
		if err = r.receiveFrom(ctx, a, member); ctx.Err() == nil {
			failure = member.Explain(err)
		}
	}
	a.cancel()
	r.mu.Lock()
	defer r.mu.Unlock()
	if a.failed = true; failure != nil {
		r.failure = failure
	}
	r.wake.Notify()
}

// receiveFrom opens a stream and handles its responses until it fails.
func (r *Renewer) receiveFrom(ctx context.Context, a *attempt, member Member) error {
	stream, err := member.KeepAlive(ctx)
	r.mu.Lock()
	if a.member = member; err == nil {
		a.stream = stream
	}
	r.mu.Unlock()
	if err != nil {
		return err
	}
	defer stream.Close()
	r.wake.Notify()
	for {
		resp, err := stream.Recv()
		if err != nil {
			return err
		}
		r.acknowledge(a, resp)
	}
}
