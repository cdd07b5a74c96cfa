package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-go/latchkey/client/internal/conn"
	"github.com/latchkey-go/latchkey/client/internal/renew"
	"github.com/latchkey-go/latchkey/internal/backoff"
)

// LeaseInfo describes a lease.
type LeaseInfo struct {
	ID LeaseID
	// TTL is the time remaining; from Grant and KeepAliveOnce, that is the full TTL. The server counts whole seconds
	// and may have raised the requested TTL.
	TTL time.Duration
	// Granted is the TTL that the lease was granted with. Only from TimeToLive.
	Granted time.Duration
	// Keys are the attached keys in the client's namespace, sorted and without the prefix. Only TimeToLive sets them.
	Keys []string
	// Term is the cluster's raft term. Each new term gives every lease its full TTL again. Only from TimeToLive.
	Term uint64
}

// Grant creates a lease. The TTL is rounded up to whole seconds, and the server may raise it or, above 285 years, refuse it.
// The lease is not renewed: call [Client.KeepAliveOnce], or use a [Session] instead. After an uncertain outcome Grant retries with the same id.
// It returns [ErrUncertain] only if ctx ends first; the client then revokes the lease in the background. It is a request.
//
// Each call chooses a new id. Give leases new ids with other clients too, because a leader that is behind can respond to
// the renewal of a reused id for the earlier lease.
func (c *Client) Grant(ctx context.Context, ttl time.Duration) (LeaseInfo, error) {
	g, err := c.core.grant(ctx, ttl, 0)
	return LeaseInfo{ID: g.id, TTL: g.TTL}, err
}

// Revoke ends a lease and deletes its keys, or returns [ErrLeaseNotFound]. It retries after an uncertain outcome.
// It is a request.
func (c *Client) Revoke(ctx context.Context, id LeaseID) error { return c.core.revoke(ctx, id) }

// TimeToLive returns a lease's remaining time and attached keys, or [ErrLeaseNotFound]. It is a request.
func (c *Client) TimeToLive(ctx context.Context, id LeaseID) (LeaseInfo, error) {
	var resp pb.LeaseTimeToLiveResponse
	req := &pb.LeaseTimeToLiveRequest{ID: int64(id), Keys: true}
	if err := c.core.call(ctx, methodTimeToLive, req, &resp); err != nil {
		return LeaseInfo{}, err
	}
	if resp.TTL < 0 || resp.GrantedTTL == 0 {
		return LeaseInfo{}, &Error{Op: methodTimeToLive.name, Kind: ErrLeaseNotFound}
	}
	info := LeaseInfo{ID: id, TTL: seconds(resp.TTL), Granted: seconds(resp.GrantedTTL), Term: resp.GetHeader().GetRaftTerm()}
	for _, key := range resp.Keys {
		if rest, ok := strings.CutPrefix(string(key), c.ns); ok {
			info.Keys = append(info.Keys, rest)
		}
	}
	slices.Sort(info.Keys)
	return info, nil
}

// KeepAliveOnce resets a lease to its full TTL, or returns [ErrLeaseNotFound]. It is a request.
func (c *Client) KeepAliveOnce(ctx context.Context, id LeaseID) (LeaseInfo, error) {
	g, err := c.core.keepAliveOnce(ctx, id)
	return LeaseInfo{ID: g.id, TTL: g.TTL}, err
}

// Leases lists the ids of all leases, regardless of the namespace. It is a request.
func (c *Client) Leases(ctx context.Context) ([]LeaseID, error) {
	var resp pb.LeaseLeasesResponse
	if err := c.core.call(ctx, methodLeases, &pb.LeaseLeasesRequest{}, &resp); err != nil {
		return nil, err
	}
	ids := make([]LeaseID, len(resp.Leases))
	for i, l := range resp.Leases {
		ids[i] = LeaseID(l.ID)
	}
	return ids, nil
}

// granted is a lease that a server has just granted or renewed.
type granted struct {
	id LeaseID
	renew.Deadline
}

// grant makes a lease with an id of our choice, so that a request whose outcome is uncertain can be repeated: that the
// lease exists already is then the answer that it was granted.
func (co *core) grant(ctx context.Context, ttl, stopTime time.Duration) (granted, error) {
	if ttl < time.Millisecond {
		co.log.Warn("lease gets the server's shortest TTL; a TTL is a time.Duration, such as 60*time.Second", "ttl", ttl)
	}
	ctx, cancel := co.bounded(ctx)
	defer cancel()
	g := granted{LeaseID(1 + rand.Int64N(math.MaxInt64)), renew.Deadline{SentAt: co.now(), StopTime: stopTime}}
	req := &pb.LeaseGrantRequest{ID: int64(g.id), TTL: wholeSeconds(ttl)}
	var resp pb.LeaseGrantResponse
	if err := co.callRepeatable(ctx, methodGrant, req, &resp, ErrLeaseExists); err != nil {
		if errors.Is(err, ErrUncertain) {
			co.revokeLater(g.id) // the caller never learns the id
		}
		return granted{}, err
	}
	g.TTL = seconds(resp.TTL)
	if g.State(co.now()) != renew.Active {
		// The answer with the TTL was lost, or there was nobody to ask for long. A renewal counts from its own start.
		renewed, err := co.keepAliveOnce(ctx, g.id)
		if err != nil && !errors.Is(err, ErrLeaseNotFound) {
			co.revokeLater(g.id)
			err = fmt.Errorf("%w: %w", ErrUncertain, err) // the lease exists until then
		}
		renewed.StopTime = stopTime
		return renewed, err
	}
	return g, nil
}

func (co *core) revoke(ctx context.Context, id LeaseID) error {
	var resp pb.LeaseRevokeResponse
	return co.callRepeatable(ctx, methodRevoke, &pb.LeaseRevokeRequest{ID: int64(id)}, &resp, ErrLeaseNotFound)
}

// revokeLater revokes, as soon as the cluster allows, a lease that is no longer used. Each new leader gives every lease
// its full TTL, so after an outage the keys would otherwise block others for that long.
func (co *core) revokeLater(id LeaseID) {
	co.start(func() { co.retryRevoke(id, 0) })
}

// retryRevoke waits for delay, and then repeats a revocation until the cluster responds or the client is closed.
func (co *core) retryRevoke(id LeaseID, delay time.Duration) {
	for n := 0; backoff.Sleep(co.ctx, delay); n++ {
		if err := co.revoke(co.ctx, id); !IsTransient(err) || errors.Is(err, ErrLeaseNotFound) {
			return
		}
		delay = revokeDelays.Delay(n)
	}
}

// revokeDelays is the pause between two attempts of retryRevoke.
var revokeDelays = backoff.Policy{Min: 10 * time.Millisecond, Max: time.Second}

// keepAliveOnce renews a lease over a stream of its own.
func (co *core) keepAliveOnce(ctx context.Context, id LeaseID) (granted, error) {
	ctx, cancel := co.bounded(ctx)
	defer cancel()
	var last *Error
	for attempt := 0; ; attempt++ {
		ep, err := co.pool.Pick(ctx)
		if err != nil {
			return granted{}, unavailable(methodKeepAlive, err, last)
		}
		g := granted{id, renew.Deadline{SentAt: co.now()}}
		resp, err := co.keepAliveAt(ctx, ep, id)
		if err == nil {
			if g.TTL = seconds(resp.TTL); g.TTL <= 0 {
				return granted{}, &Error{Op: methodKeepAlive.name, Endpoint: ep.Name(), Kind: ErrLeaseNotFound}
			}
			return g, nil
		}
		last = judge(methodKeepAlive, ep.Name(), true, err)
		if ctx.Err() != nil {
			last.endedBy(ctx)
		}
		co.pool.Leave(ep)
		if !last.again || ctx.Err() != nil || !co.pause(ctx, attempt) {
			return granted{}, last
		}
	}
}

func (co *core) keepAliveAt(ctx context.Context, ep *conn.Endpoint, id LeaseID) (*pb.LeaseKeepAliveResponse, error) {
	ctx, cancel := context.WithCancel(conn.RequireLeader(ctx))
	defer cancel()
	defer ep.TrackStream()()
	stream, err := co.transport.Stream(ctx, ep, streamKeepAlive, methodKeepAlive.full)
	if err != nil {
		return nil, err
	}
	if err := stream.SendMsg(&pb.LeaseKeepAliveRequest{ID: int64(id)}); err != nil {
		return nil, streamError(stream, cancel, err)
	}
	var resp pb.LeaseKeepAliveResponse
	if err := stream.RecvMsg(&resp); err != nil {
		return nil, err
	}
	ep.Heard()
	return &resp, nil
}

func seconds(n int64) time.Duration { return time.Duration(n) * time.Second }

// wholeSeconds rounds up, as the server counts in seconds and no lease may end early.
func wholeSeconds(d time.Duration) int64 {
	return int64((max(1, d)-1)/time.Second) + 1 // which does not overflow
}
