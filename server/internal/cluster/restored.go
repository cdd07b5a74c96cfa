package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/identity"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// RestoredSettings are the settings with which a restored directory is first started. An empty one says nothing.
type RestoredSettings struct {
	Name, InitialCluster string
	// Discovers says that the members are to be found by the DNS or a discovery service.
	Discovers bool
	Resolver  Resolver
}

// Check returns an error if the settings describe another member or cluster than the restored members, of which self is
// this one. Each member would then found a cluster of its own. If both describe a cluster of one there is no other
// member, and the directory may have any name and address.
func (s RestoredSettings) Check(ctx context.Context, members []state.Member, self uint64) error {
	listed, _ := Parse(s.InitialCluster) // nil if there is none
	name := identity.View{Members: members}.Member(self).Name
	urls := slices.Concat(slices.Collect(maps.Values(listed))...)
	var contradiction string
	switch single := len(members) == 1; {
	case single && s.Discovers:
		contradiction = "the settings discover the members"
	case single && len(listed) <= 1:
		return nil
	case listed != nil && !newHostMatcher(ctx, s.Resolver).sameURLs(urls, peerURLsOf(members)):
		contradiction = "initial-cluster is " + s.InitialCluster
	case s.Name != "" && s.Name != name:
		contradiction = fmt.Sprintf("name is %q", s.Name)
	default:
		return nil
	}
	return fmt.Errorf("was restored for member %q of the cluster %s, but %s; correct the settings, or restore again into an empty "+
		"data-dir with this member's name and initial-cluster", name, Format(members), contradiction)
}
