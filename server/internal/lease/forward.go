package lease

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/peer"
	"github.com/latchkey-go/latchkey/server/internal/rpcresult"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// callIDsMax bounds the leases of one call.
const callIDsMax = 10_000

// ServeCall answers a follower's question.
func (l *Lessor) ServeCall(ctx context.Context, method byte, body []byte) ([]byte, error) {
	args, err := peer.ParseVarints(body, callIDsMax)
	if err != nil {
		return nil, err
	}
	switch method {
	case peer.CallRenew:
		ids := make([]int64, len(args))
		for i, a := range args {
			ids[i] = int64(a)
		}
		ttls, err := l.renew(ctx, ids)
		if err != nil {
			return nil, err
		}
		var answer []byte
		for _, ttl := range ttls {
			answer = protowire.AppendVarint(answer, uint64(ttl))
		}
		return answer, nil
	case peer.CallRemaining:
		if len(args) != 1 {
			return nil, errors.New("one lease id is needed")
		}
		left, known, err := l.remaining(ctx, int64(args[0]))
		if err != nil || !known {
			return protowire.AppendVarint(nil, 0), err
		}
		return protowire.AppendVarint(nil, uint64(max(left, 0))+1), nil
	default:
		return nil, fmt.Errorf("unknown call %d", method)
	}
}

// renew waits for StartRenewal.
func (l *Lessor) renew(ctx context.Context, ids []int64) ([]time.Duration, error) {
	var ttls []time.Duration
	var failure error
	done := make(chan struct{})
	l.StartRenewal(ids, func(result []time.Duration, err error) {
		ttls, failure = result, err
		close(done)
	})
	if err := l.cfg.Scheduler.Wait(ctx, done); err != nil {
		return nil, err
	}
	return ttls, failure
}

// leaderRetry is the pause before a question is asked again of a leader that
// did not answer for leases: it was just elected, or just deposed.
const leaderRetry = 20 * time.Millisecond

// ask answers a question about leases: here if this member leads, else by the
// leader, until the request timeout.
func (l *Lessor) ask(ctx context.Context, method byte, ids ...int64) ([]uint64, error) {
	ctx, cancel := l.cfg.Scheduler.WithTimeout(ctx, l.cfg.RequestTimeout, rpcresult.ErrTimeout)
	defer cancel()
	var body []byte
	for _, id := range ids {
		body = protowire.AppendVarint(body, uint64(id))
	}
	for {
		answer, err := l.askOnce(ctx, method, body)
		if err == nil {
			if v, perr := peer.ParseVarints(answer, len(ids)); perr == nil && len(v) == len(ids) {
				return v, nil
			}
			return nil, fmt.Errorf("malformed answer of the leader to call %d", method)
		}
		if errors.Is(err, rpcresult.ErrTooManyRequests) || errors.Is(err, rpcresult.ErrStopped) {
			return nil, err
		}
		if err := l.pause(ctx); err != nil {
			return nil, err
		}
	}
}

// pause waits for leaderRetry. It fails if ctx or the member ends first.
func (l *Lessor) pause(ctx context.Context) error {
	paused, cancel := l.cfg.Scheduler.WithTimeout(ctx, leaderRetry, nil)
	defer cancel()
	if l.cfg.Scheduler.Wait(paused, l.cfg.Stopped) == nil {
		return rpcresult.ErrStopped
	}
	return context.Cause(ctx)
}

// askOnce asks the present leader, and gives up when another takes over: the old one may
// be stalled or cut off.
func (l *Lessor) askOnce(ctx context.Context, method byte, body []byte) ([]byte, error) {
	ctx, cancel := l.cfg.Scheduler.Join(ctx, l.cfg.Node.Tenure())
	defer cancel()
	switch leader := l.cfg.Node.Leader(); leader {
	case 0:
		return nil, rpcresult.ErrNoLeader
	case l.cfg.MemberID:
		return l.ServeCall(ctx, method, body)
	default:
		return l.cfg.Call(ctx, leader, method, body)
	}
}

// RenewAll implements rpc.Lessor.
func (l *Lessor) RenewAll(ctx context.Context, ids []int64) ([]int64, error) {
	answers, err := l.ask(ctx, peer.CallRenew, ids...)
	if err != nil {
		return nil, err
	}
	ttls := make([]int64, len(answers))
	for i, ttl := range answers {
		ttls[i] = int64(time.Duration(ttl) / time.Second)
	}
	return ttls, nil
}

// Renew implements contention.Renewer.
func (l *Lessor) Renew(ctx context.Context, id int64) (int64, error) {
	ttls, err := l.RenewAll(ctx, []int64{id})
	switch {
	case err != nil:
		return 0, err
	case ttls[0] == 0:
		return 0, state.ErrLeaseNotFound
	}
	return ttls[0], nil
}

// TimeToLive implements rpc.Lessor.
func (l *Lessor) TimeToLive(ctx context.Context, id int64, keys bool) (rpcresult.LeaseStatus, error) {
	left, err := l.ask(ctx, peer.CallRemaining, id)
	if err != nil {
		return rpcresult.LeaseStatus{}, err
	}
	// The leader answered after it had applied all that was committed; this
	// member must have as well, before it tells of the lease's keys.
	if err := l.cfg.Node.Confirm(ctx); err != nil {
		return rpcresult.LeaseStatus{}, err
	}
	var st rpcresult.LeaseStatus
	known := false
	l.cfg.Store.With(func(m *state.Machine) {
		var info state.LeaseInfo
		if info, known = m.Lease(id); known && keys {
			st.Keys = m.LeaseKeys(id)
		}
		st.Granted = info.TTL
	})
	if left[0] == 0 || !known {
		return rpcresult.LeaseStatus{}, state.ErrLeaseNotFound
	}
	st.Remaining = int64(time.Duration(left[0]-1) / time.Second)
	return st, nil
}

// Leases implements rpc.Lessor. There may be a million, and heartbeats wait for the
// machine: they are listed afterwards.
func (l *Lessor) Leases() []int64 {
	var leases *state.LeaseSet
	l.cfg.Store.With(func(m *state.Machine) { leases = m.LeaseSet() })
	return leases.IDs()
}

// MinTTL implements rpc.Lessor: one and a half election timeouts, as in etcd,
// so that a lease outlives the election that follows a leader's crash.
func (l *Lessor) MinTTL() int64 {
	timeout := l.cfg.ElectionTimeout * 3 / 2
	return max(int64((timeout+time.Second-1)/time.Second), minTTLSeconds)
}
