package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// foundingRetry is the pause before a member looks again whether its cluster is founded.
const foundingRetry = 5 * time.Millisecond

// AwaitFounding returns once the member may publish itself (invariant 5 of package identity), or has ended. If it leads
// a new cluster, it founds it. An error must end the member.
func (c *Cluster) AwaitFounding() error {
	for !c.mayPublish() && c.stopped.Err() == nil {
		err := c.cfg.Node.Confirm(c.stopped) // waits for a leader
		if err == nil {
			err = c.identify()
		}
		if errors.Is(err, errCannotAdvance) {
			return err
		}
		if !c.mayPublish() {
			backoff.Sleep(c.stopped, foundingRetry)
		}
	}
	return nil
}

func (c *Cluster) mayPublish() bool { return c.founded() && c.cfg.Store.Applied() > identity.BootIndex }

// founded reports whether the cluster has its identity, or was founded without one.
func (c *Cluster) founded() bool {
	r := c.cfg.Guard.Record()
	return r.Confirmed() || r.ID == 0 && slices.ContainsFunc(c.Members(), identity.HasRun)
}

// identify proposes the cluster's identity if this member leads and has none (invariant 1 of package identity). A cluster
// that was founded without one gets it at cluster version 3: the leader has then been connected to all members, and
// would have adopted the identity of any of them.
func (c *Cluster) identify() error {
	st, err := c.cfg.Node.Status(c.stopped)
	if err != nil || st.Role != replica.Leader {
		return node.ErrNotLeading
	}
	if err := c.cfg.Node.Confirm(c.stopped); err != nil {
		return err
	}
	r, founded := c.cfg.Guard.Record(), c.founded()
	if r.ID != 0 || founded && c.Version() < state.ClusterVersion3 || !c.Verified() {
		return nil
	}
	if !founded {
		if err := c.advance(st.Term, r.Advance); err != nil {
			return err
		}
		if err := c.enforceRestoredQuotas(st.Term); err != nil {
			return err
		}
	}
	return c.proposeInTerm(st.Term, state.Command{Kind: state.KindMember, Request: state.Identify(c.candidate)})
}

func (c *Cluster) proposeInTerm(term uint64, command state.Command) error {
	p, err := c.cfg.Node.ProposeInTerm(command, term, nil)
	if err == nil {
		_, err = p.Wait(c.stopped)
	}
	if err != nil {
		return fmt.Errorf("found the cluster: %w", err)
	}
	return nil
}
