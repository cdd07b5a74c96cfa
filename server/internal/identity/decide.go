package identity

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/state"
)

// ErrNotAdded means that the running cluster does not expect this member.
var ErrNotAdded = errors.New("the cluster has no such member")

// Settings are what the operator has said about a member that has not run yet.
type Settings struct {
	Name     string
	PeerURLs []string
	// JoinOnly says that the member must not found a cluster.
	JoinOnly bool
	// WaitForAll says that a majority of the founders does not suffice for a new cluster.
	WaitForAll bool
}

// Action is what a member that has not run yet does next.
type Action int

// The actions.
const (
	// Wait: ask again, and take no part in raft meanwhile.
	Wait Action = iota
	// Found: take part in raft as a founder.
	Found
	// Join: take part in a cluster that exists, under the id that it has for this member.
	Join
	// Exit: the member cannot start until an operator acts.
	Exit
)

// Decision is the result of Decide.
type Decision struct {
	Action Action
	// Cluster and As are the cluster to join, and the member that it expects.
	Cluster View
	As      state.Member
	// Reason says why the member waits or exits, and what to do.
	Reason error
}

// KeepsSeed reports whether the member is to take part under the ids that it has.
func (d Decision) KeepsSeed(self View) bool {
	return d.Action == Found || d.Action == Join && d.Cluster.ClusterID == self.ClusterID && d.As.ID == self.MemberID
}

// Decide applies the table of the package comment. self is the view of the member's seed, or of the seed that its settings
// yield; it is zero for an Empty member with JoinOnly.
func Decide(s Settings, self View, p Poll) Decision {
	c := candidate{Settings: s, self: self, poll: p}
	for _, v := range p.Views {
		if !v.Blank() || s.JoinOnly {
			c.clusters = append(c.clusters, v)
		}
	}
	if d, ok := c.expected(); ok {
		return d
	}
	if reason := cmp.Or(c.ranBefore(), c.notAdded()); reason != nil {
		return Decision{Action: Exit, Reason: reason}
	}
	if reason := cmp.Or(c.objection(), c.missingFounders()); reason != nil {
		return Decision{Action: Wait, Reason: reason}
	}
	return Decision{Action: Found}
}

// candidate has the arguments of Decide, and a method for each row of its table.
type candidate struct {
	Settings
	self     View
	poll     Poll
	clusters []View // the views that show a cluster which could be joined
}

// placeIn returns the member that v has at this member's peer URLs or with its id, or the zero Member.
func (c candidate) placeIn(v View) state.Member {
	if m := v.At(c.PeerURLs); m.ID != 0 {
		return m
	}
	if v.ClusterID == c.self.ClusterID && v.lists(c.self.MemberID) {
		return v.Member(c.self.MemberID)
	}
	return state.Member{}
}

// expected finds a cluster that waits for this member. A restored member joins only under its own ids, since a joiner
// starts without keys.
func (c candidate) expected() (Decision, bool) {
	for _, v := range c.clusters {
		m := c.placeIn(v)
		knowsBetter := func(w View) bool {
			return w.ClusterID == v.ClusterID && (w.hasSeen(m.ID) || slices.Contains(w.Removed, m.ID))
		}
		if m.ID == 0 || slices.ContainsFunc(c.clusters, knowsBetter) {
			continue
		}
		d := Decision{Action: Join, Cluster: v, As: m}
		if !c.self.HasKeys || d.KeepsSeed(c.self) {
			return d, true
		}
	}
	return Decision{}, false
}

// ranBefore finds a cluster in which this member has run. A restored member only waits for a cluster with another id to
// stop: it is that cluster's replacement.
func (c candidate) ranBefore() error {
	for _, v := range c.clusters {
		m := c.placeIn(v)
		switch {
		case !HasRun(m):
		case v.ClusterID == c.self.ClusterID || c.JoinOnly:
			return startedBefore(m)
		case !c.self.HasKeys:
			return fmt.Errorf("%w; to replace cluster %x by a new one, stop all of its members first", startedBefore(m), v.ClusterID)
		}
	}
	return nil
}

// notAdded finds the cluster that the settings mean, and that has no place for this member.
func (c candidate) notAdded() error {
	for _, v := range c.clusters {
		if c.placeIn(v).ID == 0 && (c.JoinOnly || v.ClusterID == c.self.ClusterID) {
			return fmt.Errorf("%w: cluster %x has none at %s; run %s first", ErrNotAdded, v.ClusterID, strings.Join(c.PeerURLs, ","), c.addCommand())
		}
	}
	return nil
}

func (c candidate) addCommand() string {
	return fmt.Sprintf("`latchkey member add %s --peer-urls=%s`", c.Name, strings.Join(c.PeerURLs, ","))
}

// objection finds a peer that has, or may have, data that a new cluster would lack.
func (c candidate) objection() error {
	for _, v := range c.poll.Views {
		switch {
		case !v.Blank() && c.self.HasKeys:
			return fmt.Errorf("%s runs cluster %x, and this member was restored from a snapshot; to replace that cluster, stop all of "+
				"its members; to join it, start this member with an empty data-dir", v.Sender(), v.ClusterID)
		case !v.Blank():
			return fmt.Errorf("%s runs cluster %x, which does not expect this member; to join it, run %s", v.Sender(), v.ClusterID, c.addCommand())
		case v.HasKeys && v.ClusterID != c.self.ClusterID:
			return fmt.Errorf("%s was restored from a snapshot that this member does not have; restore the same file, with the same "+
				"settings, on every member", v.Sender())
		}
	}
	if len(c.missing()) == 0 && !c.JoinOnly {
		return nil // each has responded at one of its URLs
	}
	if len(c.poll.Untrusted) > 0 {
		return fmt.Errorf("a peer runs and may have data, but cannot be asked; check the peer certificates: %w", c.poll.Untrusted[0])
	}
	if len(c.poll.Loading) > 0 {
		return fmt.Errorf("a peer accepts connections and may have data: %w", c.poll.Loading[0])
	}
	return nil
}

// missingFounders names the founders without which no cluster may be founded.
func (c candidate) missingFounders() error {
	if c.JoinOnly {
		return errors.New("no member of a cluster that expects this member responds")
	}
	missing := c.missing()
	founders := len(c.self.Members)
	if len(missing) == 0 || !c.WaitForAll && founders-len(missing) >= quorum(founders) {
		return nil
	}
	advice := "start each founder with the same initial-cluster and initial-cluster-token"
	if c.WaitForAll {
		advice += ". If one cannot start and has no data to keep, restart the others with --wait-for-all-founders=false, " +
			"with which a majority suffices"
	}
	return fmt.Errorf("no founder with the same settings and the same snapshot, if any, responds as %s; %s",
		strings.Join(missing, " or "), advice)
}

// missing describes the other founders that have not responded.
func (c candidate) missing() (founders []string) {
	for _, m := range c.self.Members {
		isFounder := func(v View) bool { return v.ClusterID == c.self.ClusterID && v.MemberID == m.ID }
		if m.ID != c.self.MemberID && !slices.ContainsFunc(c.poll.Views, isFounder) {
			founders = append(founders, describe(m))
		}
	}
	return founders
}
