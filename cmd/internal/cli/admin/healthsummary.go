package admin

import (
	"cmp"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/clientutil/health"
)

// clusterSummary is what the health of each endpoint does not show.
type clusterSummary struct {
	Voters           int           `json:"voters"`
	FailureTolerance int           `json:"failure_tolerance"`
	Learners         []learnerJSON `json:"learners"`
	Upgrade          string        `json:"unfinished_upgrade,omitempty"`
}

type learnerJSON struct {
	ID   cmdutil.HexID `json:"id"`
	Name string        `json:"name"`
}

func summarize(members []client.Member, v health.Verdict) clusterSummary {
	s := clusterSummary{Voters: v.Voters, FailureTolerance: v.FailureTolerance(), Learners: []learnerJSON{}, Upgrade: v.Upgrade}
	for _, m := range members {
		if m.Learner {
			s.Learners = append(s.Learners, learnerJSON{cmdutil.HexID(m.ID), m.Name})
		}
	}
	return s
}

// noteSummary writes the summary to the standard error, because scripts take each line of the output for an endpoint.
func (a *app) noteSummary(s clusterSummary) {
	if a.Output == "json" { // which includes it
		return
	}
	a.noteUnfinished(s)
	switch s.FailureTolerance {
	case 0:
		a.Notef("the cluster can bear 0 failures (voters: %d): stopping a voter can end all writes", s.Voters)
	case 1:
		a.Notef("the cluster can bear 1 failure (voters: %d)", s.Voters)
	default:
		a.Notef("the cluster can bear %d failures (voters: %d)", s.FailureTolerance, s.Voters)
	}
}

// noteUnfinished names the procedures that an operator has yet to finish.
func (a *app) noteUnfinished(s clusterSummary) {
	for _, l := range s.Learners {
		a.Notef("member %s (%s) is a learner and has no vote: repeat an interrupted latchkey member replace, or run: latchkey member promote %s",
			l.ID, cmp.Or(l.Name, "not started"), l.ID)
	}
	if s.Upgrade != "" {
		a.Notef("an upgrade is not finished: %s", s.Upgrade)
	}
}
