package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/datadir"
	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/node"
	"github.com/latchkey-go/latchkey/server/internal/replica"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

const (
	// singleFounderWait is how long an empty single founder listens for members of its old cluster: twice the longest
	// pause between their attempts to connect.
	singleFounderWait = 500 * time.Millisecond
	// foundingRetry is the pause before a member looks again whether its cluster is founded.
	foundingRetry = 5 * time.Millisecond
)

// errCannotAdvance means that a restored cluster might repeat revisions.
var errCannotAdvance = errors.New("the restored cluster cannot raise its revision, so fencing tokens could repeat: " +
	"remove max-cluster-version and run 0.3.0 or later on all members, or restore with a bump-revision other than the default")

// AwaitFounding returns once the member may publish itself (invariant 5 of package identity), or has ended. If it leads
// a new cluster, it founds it. An error must end the member.
func (c *Cluster) AwaitFounding() error {
	if !c.founded() && len(c.Members()) == 1 && !c.cfg.NewPeerAddress {
		backoff.Sleep(c.stopped, singleFounderWait)
	}
	for !c.founded() && c.stopped.Err() == nil {
		err := c.cfg.Node.Confirm(c.stopped) // waits for a leader
		if err == nil {
			err = c.identify()
		}
		if errors.Is(err, errCannotAdvance) {
			return err
		}
		if !c.founded() {
			backoff.Sleep(c.stopped, foundingRetry)
		}
	}
	return nil
}

// founded reports whether the cluster has its identity, or was founded by a release that draws none.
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
	if r.Advance && !founded {
		if err := c.advance(st.Term); err != nil {
			return err
		}
	}
	return c.proposeInTerm(st.Term, state.Command{Kind: state.KindMember, Request: state.Identify(c.candidate)})
}

// advance raises the revision of a restored cluster. A founder that is down does not hold the cluster version back here.
func (c *Cluster) advance(term uint64) error {
	possible := c.highestVersion() >= state.ClusterVersion3
	for _, m := range c.others() {
		v := state.ClusterVersion(c.cfg.Transport.Version(m.ID))
		possible = possible && (v == 0 || v >= state.ClusterVersion3)
	}
	revision := c.cfg.Store.Revision()
	if !possible && c.Version() < state.ClusterVersion3 {
		if datadir.FollowsClock(revision) {
			return errCannotAdvance
		}
		c.log.Warn("below cluster version 3, another restore of the same snapshot repeats this cluster's revisions")
		return nil
	}
	if err := c.proposeInTerm(term, state.Command{Kind: state.KindClusterVersion, Request: state.ClusterVersion3}); err != nil {
		return err
	}
	return c.proposeInTerm(term, state.Command{Kind: state.KindAdvance, Request: state.Advance(datadir.NextRevision(revision, time.Now()))})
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
