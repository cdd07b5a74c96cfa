package sampler

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
)

// statusTimeout is how long a member has to answer.
const statusTimeout = 2 * time.Second

// ErrNotAsked is the error of a member that is not among the client's endpoints.
var ErrNotAsked = errors.New("member is not among the client's endpoints")

// Cluster is the state of the members.
type Cluster struct {
	Members []Member // by name
	Leader  uint64   // the id of the leader; zero if no member knows one
	Alarms  []client.Alarm
	Usage   client.Usage
}

// Member is one member and what it says about itself.
type Member struct {
	client.Member
	Status client.Status
	Err    error  // why there is no Status
	Lag    uint64 // log entries that some member has committed and this one has not applied
}

// Cluster returns the state of the members. Without a quorum it still asks the members
// that it knew, and returns their responses together with the error.
func (s *Sampler) Cluster(ctx context.Context) (Cluster, error) {
	return s.cluster.Get(ctx, s.conf.Interval, s.readCluster)
}

func (s *Sampler) readCluster() (Cluster, error) {
	ctx, cancel := context.WithTimeout(s.ctx, statusTimeout)
	defer cancel()
	var out Cluster
	members, err := s.client.Members(ctx)
	s.mu.Lock()
	if err == nil {
		s.members = members
	}
	members = s.members
	s.mu.Unlock()
	if err == nil {
		// etcd may refuse these to a user who is not root; the rest is still useful.
		out.Alarms, _ = s.client.Alarms(ctx)
		out.Usage, _ = s.client.Usage(ctx)
	}

	out.Members = s.readStatuses(members)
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

// readStatuses asks all endpoints at once, and matches the answers to the members. An
// endpoint that fails belongs to the member that last answered there, or advertises it.
func (s *Sampler) readStatuses(members []client.Member) []Member {
	ctx, cancel := context.WithTimeout(s.ctx, statusTimeout)
	defer cancel()
	endpoints := s.client.Endpoints()
	statuses, errs := make([]client.Status, len(endpoints)), make([]error, len(endpoints))
	var wg sync.WaitGroup
	for i, endpoint := range endpoints {
		wg.Go(func() { statuses[i], errs[i] = s.client.Status(ctx, endpoint) })
	}
	wg.Wait()

	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]Member, len(members))
	for j, m := range members {
		out[j] = Member{Member: m, Err: ErrNotAsked}
		for i, endpoint := range endpoints {
			if errs[i] == nil {
				s.answered[endpoint] = statuses[i].MemberID
			}
			id, known := s.answered[endpoint]
			advertised := slices.ContainsFunc(m.ClientURLs, func(u string) bool {
				return u == endpoint || strings.HasSuffix(u, "://"+endpoint)
			})
			if out[j].Err != nil && (id == m.ID || !known && advertised) {
				out[j].Status, out[j].Err = statuses[i], errs[i]
			}
		}
	}
	return out
}
