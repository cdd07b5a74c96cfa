package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/endpoint"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Format is the inverse of Parse. A member that has no name yet is listed by its id.
func Format(members []state.Member) string {
	var parts []string
	for _, m := range members {
		parts = append(parts, formatMember(cmp.Or(m.Name, hex(m.ID)), slices.Sorted(slices.Values(m.PeerURLs))))
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

// Settings are the flags that describe the membership.
type Settings struct {
	Name, InitialCluster              string
	ListenPeerURLs, AdvertisePeerURLs []string
	ByDNS                             bool
}

// Contradictions returns a warning for each setting that disagrees with the stored membership, which is what counts.
func Contradictions(c Settings, members []state.Member, self state.Member) (warnings []string) {
	initial, _ := Parse(c.InitialCluster) // nil if there is none
	if initial != nil && !endpoint.Same(slices.Concat(slices.Collect(maps.Values(initial))...), peerURLsOf(members)) {
		warnings = append(warnings, fmt.Sprintf("initial-cluster has no effect: the data directory holds the members %s", Format(members)))
	}
	// The stored URL may name the host whose address is advertised, if initial-cluster or the DNS said so.
	aliased := (c.ByDNS || endpoint.Same(initial[c.Name], self.PeerURLs)) && endpoint.Same(endpoint.Ports(c.AdvertisePeerURLs), endpoint.Ports(self.PeerURLs))
	update := fmt.Sprintf("the other members connect to %s, unless `latchkey member update %s --peer-urls=...` has changed that",
		strings.Join(self.PeerURLs, ","), hex(self.ID))
	listening := endpoint.Ports(c.ListenPeerURLs)
	switch {
	case len(c.AdvertisePeerURLs) > 0:
		if !aliased && !endpoint.Same(c.AdvertisePeerURLs, self.PeerURLs) {
			warnings = append(warnings, "initial-advertise-peer-urls has no effect: "+update)
		}
	case len(members) > 1 && !slices.ContainsFunc(endpoint.Ports(self.PeerURLs), func(p string) bool { return slices.Contains(listening, p) }):
		warnings = append(warnings, fmt.Sprintf("listen-peer-urls is %s, but %s", strings.Join(c.ListenPeerURLs, ","), update))
	}
	return warnings
}
