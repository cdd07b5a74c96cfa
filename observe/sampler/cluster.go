package sampler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

// statusTimeout is how long a member has to respond.
const statusTimeout = 2 * time.Second

// ErrNotAsked is the error of a member that is not among the client's endpoints, and that
// cannot be asked at the URLs that it advertises either. It may be up or down.
var ErrNotAsked = health.ErrNotAsked

// Cluster is the state of the members.
type Cluster struct {
	Members []Member // by name
	Leader  uint64   // the id of the leader; zero if no member knows one
	Alarms  []client.Alarm
	Usage   client.Usage
	// UsageHistory is that of Usage.Used. Only [Sampler.Cluster] sets it.
	UsageHistory History
	// Quotas are those of the keys that the user may access in the client's namespace, by prefix. etcd has none.
	Quotas []client.Quota
	// AlarmsErr, UsageErr and QuotasErr say why those are unknown although the cluster has a quorum.
	AlarmsErr, UsageErr, QuotasErr error
	// Endpoints are the client's, in order. They are all that is known while Members is empty.
	Endpoints []Endpoint
	At        time.Time // when the reads began
}

// Member is one member and what it says about itself.
type Member struct {
	client.Member
	Status client.Status
	Err    error  // why there is no Status
	Lag    uint64 // log entries that some member has committed and this one has not applied
}

// Endpoint is one of the client's endpoints and its response.
type Endpoint struct {
	Name   string
	Status client.Status
	Err    error // why there is no Status
}

// Cluster returns the state of all members, whether or not they are among the client's
// endpoints. Without a quorum it returns an error, together with the responses of the
// members that it knew or that an endpoint lists.
func (s *Sampler) Cluster(ctx context.Context) (Cluster, error) {
	return s.root.cluster.Get(ctx, s.conf.Interval, func() (Cluster, error) {
		c, err := s.root.members.read(s.ctx, s.root.client)
		if c.UsageErr == nil {
			c.UsageHistory = s.root.history.add(usageFigure, c.Usage.Used)
		}
		return c, err
	})
}

// usageFigure names the history of the store's usage.
const usageFigure = "usage"

// recordUsage adds a sample to that history. An error leaves a gap.
func (s *Sampler) recordUsage() {
	ctx, cancel := context.WithTimeout(s.ctx, statusTimeout)
	defer cancel()
	if usage, err := s.client.Usage(ctx); err == nil {
		s.history.add(usageFigure, usage.Used)
	}
}

// ReadCluster is [Sampler.Cluster] for a caller without a sampler. Each call asks the members.
func ReadCluster(ctx context.Context, c *client.Client) (Cluster, error) {
	return new(memberReader).read(ctx, c)
}

// memberReader asks the members, and remembers what it needs when they stop responding.
// The zero value is ready to use.
type memberReader struct {
	mu       sync.Mutex
	members  []client.Member   // the last list that could be read
	answered map[string]uint64 // the member that last responded at each endpoint
}

func (r *memberReader) read(ctx context.Context, c *client.Client) (Cluster, error) {
	out, members, err := askEndpoints(ctx, c)
	out.Members = r.match(members, out.Endpoints)
	askOthers(ctx, c, out.Members)

	var committed, term uint64
	for _, m := range out.Members {
		if m.Status.Leader != 0 && m.Status.Term >= term {
			out.Leader, term = m.Status.Leader, m.Status.Term
		}
		committed = max(committed, m.Status.Index, m.Status.Applied)
	}
	for i, m := range out.Members {
		if m.Err == nil {
			out.Members[i].Lag = committed - m.Status.Applied
		}
	}
	slices.SortFunc(out.Members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	return out, err
}

// askEndpoints makes all requests that go to the client's endpoints. If the error says
// that there is no quorum, members is the list of the endpoint that has applied most.
func askEndpoints(ctx context.Context, c *client.Client) (out Cluster, members []client.Member, err error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	names := c.Endpoints()
	out.At, out.Endpoints = time.Now(), make([]Endpoint, len(names))
	known := make([][]client.Member, len(names))
	var wg sync.WaitGroup
	wg.Go(func() { members, err = c.Members(ctx) })
	wg.Go(func() { out.Alarms, out.AlarmsErr = c.Alarms(ctx) })
	wg.Go(func() { out.Usage, out.UsageErr = c.Usage(ctx) })
	wg.Go(func() { out.Quotas, out.QuotasErr = c.QuotasOf(ctx, "") })
	for i, name := range names {
		wg.Go(func() {
			status, err := c.Status(ctx, name)
			out.Endpoints[i] = Endpoint{name, status, err}
			known[i], _ = c.KnownMembers(ctx, name) // another endpoint may have a list
		})
	}
	wg.Wait()
	if err == nil {
		return out, members, nil
	}
	var applied uint64
	for i, e := range out.Endpoints {
		if len(known[i]) > 0 && e.Status.Applied >= applied {
			members, applied = known[i], e.Status.Applied
		}
	}
	return out, members, err
}

// match assigns the endpoints' responses to the members, or to the last ones that were
// known. An endpoint that fails belongs to the member that last responded there, or that
// advertises it. A member without an endpoint gets ErrNotAsked.
func (r *memberReader) match(members []client.Member, endpoints []Endpoint) []Member {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(members) > 0 {
		r.members = members
	}
	if r.answered == nil {
		r.answered = make(map[string]uint64)
	}
	out := make([]Member, len(r.members))
	for i, m := range r.members {
		out[i] = Member{Member: m, Err: ErrNotAsked}
		for _, e := range endpoints {
			if e.Err == nil {
				r.answered[e.Name] = e.Status.MemberID
			}
			id, known := r.answered[e.Name]
			advertised := slices.ContainsFunc(m.ClientURLs, func(u string) bool { return u == e.Name || strings.HasSuffix(u, "://"+e.Name) })
			if out[i].Err != nil && (id == m.ID || !known && advertised) {
				out[i].Status, out[i].Err = e.Status, e.Err
			}
		}
	}
	return out
}

// askOthers asks the members that have not responded at an endpoint at their own URLs. An
// endpoint may be a proxy, whose failure says little about the member that was behind it.
func askOthers(ctx context.Context, c *client.Client, members []Member) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for i := range members {
		m := &members[i]
		if m.Err == nil {
			continue
		}
		wg.Go(func() {
			switch status, err := c.MemberStatus(ctx, m.Member); {
			case !errors.Is(err, client.ErrNotSupported):
				m.Status, m.Err = status, err
			case errors.Is(m.Err, ErrNotAsked):
				m.Err = fmt.Errorf("%w: %w", ErrNotAsked, err)
			}
		})
	}
	wg.Wait()
}
