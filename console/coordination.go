package console

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/barrier"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/recipes/election"
	"github.com/latchkey-go/latchkey/recipes/fence"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/membership"
)

// stepDownTimeout is how long a leader has to step down, and a named successor to take over.
const stepDownTimeout = 15 * time.Second

// breakSlack is how much longer than a request's timeout the console waits for lock.Break, which by then has notified the
// holder or has failed.
const breakSlack = time.Second

func (v *visitor) locks(ctx context.Context, r request) (listing[sampler.Line], error) {
	names, err := v.sampler.Names(ctx)
	lines := names.Locks
	if r.Get("show") == "contended" {
		lines = contended(lines)
	}
	out := paginate(r, lines, func(l sampler.Line) string { return l.Name + " " + l.Owner })
	out.Incomplete = names.Incomplete
	return out, err
}

// contended returns the locks that have waiters, those with the most first.
func contended(locks []sampler.Line) []sampler.Line {
	var out []sampler.Line
	for _, l := range locks {
		if l.Waiters > 0 {
			out = append(out, l)
		}
	}
	slices.SortStableFunc(out, func(a, b sampler.Line) int { return b.Waiters - a.Waiters })
	return out
}

// lineNamed returns the line with a name, or the zero Line.
func lineNamed(lines []sampler.Line, name string) sampler.Line {
	if i := slices.IndexFunc(lines, func(l sampler.Line) bool { return l.Name == name }); i >= 0 {
		return lines[i]
	}
	return sampler.Line{}
}

type lockPage struct {
	Line             sampler.Line
	Holders, Waiters int
	Used, Limit      int64 // of a semaphore
	Contenders       listing[contender]
	Members          string // the digest of the holders
}

type contender struct {
	lock.Contender
	Position int // among the waiters, from 1; zero for a holder
}

func (v *visitor) lock(ctx context.Context, r request) (lockPage, error) {
	name := r.Get("name")
	info, err := lock.Inspect(ctx, v.client, name)
	if err != nil {
		return lockPage{}, err
	}
	names, _ := v.sampler.Names(ctx) // it only adds the kind and the time
	out := lockPage{Line: lineNamed(names.Locks, name), Holders: len(info.Holders), Waiters: len(info.Waiters)}
	out.Members = digest(tokensOf(info.Holders))
	var all []contender
	for i, c := range slices.Concat(info.Holders, info.Waiters) {
		all = append(all, contender{c, max(0, i+1-len(info.Holders))})
	}
	out.Contenders = paginate(r, all, func(c contender) string { return c.Owner })
	out.Contenders.Incomplete = info.More
	if len(all) > 0 && all[0].Permits > 0 {
		s, err := lock.NewSemaphore(v.client, name, 0).Inspect(ctx)
		out.Used, out.Limit = s.Used, s.Limit
		return out, err
	}
	return out, nil
}

func requestRelease(ctx context.Context, v *visitor, p url.Values) (string, error) {
	return "Release requested.", lock.RequestRelease(ctx, v.client, p.Get("name"), lock.Request{By: v.requester()})
}

// breakLock responds when the key is gone, or else when the holder has been notified. The rest of a long stop time passes in
// the background.
func breakLock(ctx context.Context, v *visitor, p url.Values) (string, error) {
	token, err := number(p, "token")
	if err != nil {
		return "", err
	}
	name := p.Get("name")
	ctx, cancel := context.WithTimeout(ctx, v.client.RequestTimeout()+breakSlack)
	defer cancel()
	result := make(chan error) // unbuffered, so an error is either shown or logged
	err = v.client.Go(func(context.Context) {
		err := lock.Break(v.ctx, v.client, name, fence.Token(token))
		select {
		case result <- err:
		case <-ctx.Done():
			if err != nil {
				v.client.Logger().Warn("a broken lock may stay until its lease ends", "lock", visible(name), "err", visible(err.Error()))
			}
		}
	})
	if err != nil {
		return "", err
	}
	select {
	case err := <-result:
		return "Lock broken.", err
	case <-ctx.Done():
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return "", fmt.Errorf("%w: %w", client.ErrUncertain, ctx.Err())
	}
	return "The holder was notified and is stopping. The lock passes on when it has released it, or after its stop time.", nil
}

func (v *visitor) elections(ctx context.Context, r request) (listing[sampler.Line], error) {
	names, err := v.sampler.Names(ctx)
	out := paginate(r, names.Elections, func(l sampler.Line) string { return l.Name + " " + l.Owner })
	out.Incomplete = names.Incomplete
	return out, err
}

type electionPage struct {
	Line       sampler.Line
	Leader     election.Candidate // zero if there is none
	Candidates listing[election.Candidate]
}

func (v *visitor) election(ctx context.Context, r request) (electionPage, error) {
	candidates, err := election.New[[]byte](v.client, r.Get("name")).Candidates(ctx)
	if err != nil {
		return electionPage{}, err
	}
	names, _ := v.sampler.Names(ctx) // it only adds the time
	out := electionPage{Line: lineNamed(names.Elections, r.Get("name"))}
	for _, c := range candidates {
		if c.Leads {
			out.Leader = c
		}
	}
	out.Candidates = paginate(r, candidates, func(c election.Candidate) string { return c.ID })
	return out, nil
}

// stepDown asks the leader that the visitor saw, and not a later one.
func stepDown(ctx context.Context, v *visitor, p url.Values) (string, error) {
	term, err := number(p, "term")
	if err != nil {
		return "", err
	}
	e := election.New[[]byte](v.client, p.Get("name"))
	leader, err := e.Leader(ctx)
	if err != nil {
		return "", err
	}
	if leader.Term != fence.Token(term) {
		return "", fmt.Errorf("%w: the leader has changed", errChanged)
	}
	ctx, cancel := context.WithTimeout(ctx, stepDownTimeout)
	defer cancel()
	reason := "requested by " + v.requester()
	if to := p.Get("to"); to != "" {
		return handOver(ctx, e, to, reason)
	}
	err = e.RequestStepDown(ctx, reason)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the leader has not stepped down within %s; revoking its lease removes it: %w", stepDownTimeout, err)
	}
	return "The leader has stepped down.", err
}

func handOver(ctx context.Context, e *election.Election[[]byte], to, reason string) (string, error) {
	err := e.RequestHandOver(ctx, to, reason)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("the handover has not finished within %s; revoking a candidate's lease removes it: %w", stepDownTimeout, err)
	}
	return fmt.Sprintf("The leader has stepped down, and %s has taken over.", shorten(to)), err
}

func (v *visitor) barriers(ctx context.Context, r request) (listing[barrier.Info], error) {
	names, err := v.sampler.Names(ctx)
	if err != nil {
		return listing[barrier.Info]{}, err
	}
	page := paginate(r, names.Barriers, func(name string) string { return name })
	out := listing[barrier.Info]{Prev: page.Prev, Next: page.Next, Incomplete: names.Incomplete}
	for _, name := range page.Rows {
		info, err := barrier.Inspect(ctx, v.client, name)
		if status := statusOf(err); err == nil {
			out.Rows = append(out.Rows, info)
		} else if status >= 500 { // else the key only looks like a barrier's, or may not be read
			return out, err
		}
	}
	return out, nil
}

type barrierPage struct {
	barrier.Info
	List listing[barrier.Participant]
}

// Members returns the digest of the participants.
func (p barrierPage) Members() string { return digest(participantsOf(p.Info)) }

func (v *visitor) barrier(ctx context.Context, r request) (barrierPage, error) {
	info, err := barrier.Inspect(ctx, v.client, r.Get("name"))
	return barrierPage{info, paginate(r, info.Participants, func(p barrier.Participant) string { return p.Name + " " + p.ID })}, err
}

func resetBarrier(ctx context.Context, v *visitor, p url.Values) (string, error) {
	info, err := barrier.Inspect(ctx, v.client, p.Get("name"))
	switch {
	case err != nil:
		return "", err
	case info.Kind == "latch":
		return "Latch reset.", barrier.NewLatch(v.client, info.Name).Reset(ctx)
	}
	// Reset keeps the stored terms, whichever kind of barrier it is called on.
	return "Barrier reset.", barrier.NewPhaser(v.client, info.Name).Reset(ctx)
}

func (v *visitor) services(ctx context.Context, r request) (listing[sampler.Roster], error) {
	names, err := v.sampler.Names(ctx)
	out := paginate(r, names.Services, func(s sampler.Roster) string { return s.Name })
	out.Incomplete = names.Incomplete
	return out, err
}

type instance struct {
	discovery.Instance[json.RawMessage]
	Created client.Revision // of its key; zero for a member of a group
}

// instancesOf reads the keys first, so an instance that registers again meanwhile has the older identity.
func (v *visitor) instancesOf(ctx context.Context, service string) ([]instance, error) {
	keys, keysErr := v.client.Get(ctx, service+"/", client.Prefix(), client.KeysOnly())
	snapshot, err := discovery.List[json.RawMessage](ctx, v.client, service)
	if err := cmp.Or(err, keysErr); err != nil {
		return nil, err
	}
	created := make(map[string]client.Revision)
	for _, kv := range keys.KVs {
		created[kv.Key] = kv.CreateRevision
	}
	var instances []instance
	for _, in := range snapshot.Instances {
		instances = append(instances, instance{in, created[service+"/"+in.ID]})
	}
	return instances, nil
}

func (v *visitor) service(ctx context.Context, r request) (listing[instance], error) {
	var instances []instance
	if r.Get("kind") == string(sampler.Members) {
		for group, err := range membership.Members[json.RawMessage](ctx, v.client, r.Get("name")) {
			if err != nil {
				return listing[instance]{}, err
			}
			for _, m := range group.Members {
				instances = append(instances, instance{Instance: discovery.Instance[json.RawMessage]{ID: m.ID, Meta: m.Meta}})
			}
			break
		}
	} else {
		var err error
		instances, err = v.instancesOf(ctx, r.Get("name"))
		if err != nil {
			return listing[instance]{}, err
		}
	}
	return paginate(r, instances, func(in instance) string { return in.ID + " " + in.Addr }), nil
}

func drainInstance(ctx context.Context, v *visitor, p url.Values) (string, error) {
	return "The instance is draining.", discovery.Drain(ctx, v.client, p.Get("name"), p.Get("id"))
}
