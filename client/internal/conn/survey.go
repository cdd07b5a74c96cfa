package conn

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/status"

	"github.com/latchkey-go/latchkey/internal/backoff"
)

// A survey waits connectPatience for endpoints that are not connected. One that chooses the first cluster does not wait
// for those whose dial has failed, and only for majorityPatience if a majority is connected.
const (
	connectPatience  = time.Second
	majorityPatience = 250 * time.Millisecond
)

// survey observes all configured endpoints, and makes their cluster the client's if invariants 2 and 3 allow it. first is
// the observation that prompted it, and objection says why that is not of the client's history. If another endpoint is,
// the survey only confirms that one.
func (id *identity) survey(ctx context.Context, known knowledge, first observation, objection string) error {
	if err := acquire(ctx, id.surveying); err != nil {
		return err
	}
	defer func() { <-id.surveying }()
	configured := id.pool.configuredEndpoints()
	needsMajority := known.established() && !known.replaced
	if id.known().version != known.version || needsMajority && !majorityConnected(configured) {
		return nil
	}
	var found []observation
	unidentified := false // a member responds that may be of the client's cluster
	for _, o := range id.observeAll(ctx, configured, first, needsMajority) {
		if o.id == 0 || !id.pin.allows(o.clusterID) {
			unidentified = unidentified || o.id == 0 && responded(o)
			continue
		}
		if known.established() && o.ep != first.ep {
			other, err := id.examine(ctx, known, o)
			if err != nil {
				return err
			}
			if other == "" {
				id.confirm(known, o)
				return nil
			}
			objection = cmp.Or(objection, other)
		}
		found = append(found, o)
	}
	if needsMajority && unidentified || known.established() && id.pin.id != 0 {
		return nil
	}
	agreeing, conflict := id.agree(ctx, found)
	switch {
	case ctx.Err() != nil:
		return status.FromContextError(ctx.Err()).Err() // endpoints may have been cut short
	case conflict != "" && !known.established():
		for _, o := range found {
			id.exclude(known, o, conflict)
		}
	case conflict == "" && len(agreeing) > 0 && (!needsMajority || len(agreeing) > len(configured)/2):
		id.adopt(known, agreeing, objection)
	}
	return nil
}

func majorityConnected(endpoints []*Endpoint) bool {
	n := 0
	for _, ep := range endpoints {
		if ep.connected() {
			n++
		}
	}
	return n > len(endpoints)/2
}

// responded reports whether the error of an observation came from a member, not from the network or a proxy.
func responded(o observation) bool {
	return o.refusal != nil || o.err != nil && strings.HasPrefix(status.Convert(o.err).Message(), "etcdserver: ")
}

// observeAll returns first, and concurrent observations of the other endpoints that are connected or connect soon.
func (id *identity) observeAll(ctx context.Context, endpoints []*Endpoint, first observation, awaitRedial bool) []observation {
	all := make([]observation, len(endpoints))
	var wg sync.WaitGroup
	for i, ep := range endpoints {
		if ep == first.ep {
			all[i] = first
			continue
		}
		wg.Go(func() {
			for range 2 { // the first connection may be broken already
				if !awaitConnection(ctx, ep, majorityPatience, awaitRedial) && (awaitRedial || !majorityConnected(endpoints)) {
					awaitConnection(ctx, ep, connectPatience-majorityPatience, awaitRedial)
				}
				if !ep.connected() {
					return
				}
				o := id.prober.observe(ctx, ep, probeTimeout)
				if all[i] = o; o.id != 0 || responded(o) || status.Code(o.err) != codes.Unavailable {
					return
				}
				backoff.Sleep(ctx, redialDelayMin)
			}
		})
	}
	wg.Wait()
	return all
}

// awaitConnection reports whether ep connects within d. Unless awaitRedial is set, it gives up after a failed dial.
func awaitConnection(ctx context.Context, ep *Endpoint, d time.Duration, awaitRedial bool) bool {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	for {
		conn := ep.conn.Load()
		state := conn.GetState()
		if state == connectivity.Ready || state == connectivity.TransientFailure && !awaitRedial || !conn.WaitForStateChange(ctx, state) {
			return state == connectivity.Ready
		}
	}
}

// agree returns the observations that are of one cluster, or describes two that are not. It leaves out members that stop
// responding meanwhile.
func (id *identity) agree(ctx context.Context, found []observation) (agreeing []observation, conflict string) {
	const format = "the endpoints belong to different clusters (%s is in %v, %s in %v); list the members of one cluster only"
	pivot := slices.IndexFunc(found, func(o observation) bool { return o.err == nil })
	for i, o := range found {
		for _, other := range found[:i] {
			if o.differs(other.clusterID) {
				return nil, fmt.Sprintf(format, other.ep.name, other.clusterID, o.ep.name, o.clusterID)
			}
		}
		if o.err == nil && i != pivot && !o.proves(found[pivot].clusterID) {
			_, same, ok := id.prober.interleave(ctx, found[pivot], o.ep)
			if !ok {
				continue
			}
			if !same {
				return nil, fmt.Sprintf(format, found[pivot].ep.name, o.clusterID, o.ep.name, "another with that id")
			}
		}
		agreeing = append(agreeing, o)
	}
	return agreeing, ""
}

// adopt makes the cluster of the observations the client's. If the client had another history, that ends the epoch.
func (id *identity) adopt(known knowledge, observations []observation, objection string) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.version != known.version || !known.established() && id.seen.Load() > 0 {
		return // the second case: a response has given the client a history meanwhile
	}
	id.version++
	id.last, id.advertised = position{}, nil
	for _, ep := range id.pool.all() {
		ep.verdict.Store(&verdict{})
		if !known.established() {
			continue
		}
		id.pool.forgetToken(ep)
		// Stop requests that were admitted to the old cluster. An observation of the present connection stays valid.
		generation := ep.generation.Add(1)
		for i, o := range observations {
			if o.ep == ep && o.generation == generation-1 {
				observations[i].generation = generation
			}
		}
	}
	if known.established() {
		id.pool.cfg.Logger.Warn("the cluster was re-created or restored; ending sessions and watches", "reason", objection)
		id.seenMu.Lock()
		id.seen.Store(slices.MaxFunc(observations, func(a, b observation) int { return cmp.Compare(a.revision, b.revision) }).revision)
		id.seenMu.Unlock()
		id.pool.leader.restart()
		id.epoch.Add(1) // before the watches end, so that a watch that begins afterwards sees the new epoch
		id.pool.cfg.Observer.ClusterChanged(objection)
	}
	for _, o := range observations {
		id.decideLocked(o, o.accepted(), "")
	}
	id.pool.announce()
}
