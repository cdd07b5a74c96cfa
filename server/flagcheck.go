package server

import (
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Cluster returns the members and their peer URLs as this member knows them, in the form of Config.InitialCluster. A
// member that has no name yet is listed by its id.
func (s *Server) Cluster() string { return formatCluster(backend{s}.Members()) }

func formatCluster(members []state.Member) string {
	var parts []string
	for _, m := range members {
		name := m.Name
		if name == "" {
			name = hex(m.ID)
		}
		for _, u := range m.PeerURLs {
			parts = append(parts, name+"="+u)
		}
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

// contradictions returns a warning for each setting that disagrees with the stored membership, which is what counts.
func contradictions(c Config, members []state.Member, self state.Member) (warnings []string) {
	initial, _ := parseCluster(c.InitialCluster) // nil if there is none
	var stored []string
	for _, m := range members {
		stored = append(stored, m.PeerURLs...)
	}
	if initial != nil && !sameURLs(slices.Concat(slices.Collect(maps.Values(initial))...), stored) {
		warnings = append(warnings, fmt.Sprintf("initial-cluster has no effect: the data directory holds the members %s", formatCluster(members)))
	}
	// The stored URL may name the host whose address is advertised, if initial-cluster or the DNS said so.
	aliased := (c.Membership.DNS.wanted() || sameURLs(initial[c.Name], self.PeerURLs)) && sameURLs(ports(c.AdvertisePeerURLs), ports(self.PeerURLs))
	update := fmt.Sprintf("the other members connect to %s, unless `latchkey member update %s --peer-urls=...` has changed that",
		strings.Join(self.PeerURLs, ","), hex(self.ID))
	listening := ports(c.ListenPeerURLs)
	switch {
	case len(c.AdvertisePeerURLs) > 0:
		if !aliased && !sameURLs(c.AdvertisePeerURLs, self.PeerURLs) {
			warnings = append(warnings, "initial-advertise-peer-urls has no effect: "+update)
		}
	case len(members) > 1 && !slices.ContainsFunc(ports(self.PeerURLs), func(p string) bool { return slices.Contains(listening, p) }):
		warnings = append(warnings, fmt.Sprintf("listen-peer-urls is %s, but %s", strings.Join(c.ListenPeerURLs, ","), update))
	}
	return warnings
}

// ports returns the URLs without their hosts.
func ports(urls []string) (out []string) {
	for _, raw := range urls {
		if u, err := url.Parse(raw); err == nil {
			out = append(out, u.Scheme+":"+u.Port())
		}
	}
	return out
}

// quotaWarnPercent is the share of the quota above which a start warns.
const quotaWarnPercent = 80

// spaceWarnings says what the limits will do to data that is already there, as after a move from etcd.
func spaceWarnings(c Config, size state.Size) (warnings []string) {
	if c.QuotaBytes > 0 && size.Live > c.QuotaBytes/100*quotaWarnPercent {
		warnings = append(warnings, fmt.Sprintf("the live data takes %d bytes of quota-backend-bytes %d; writes are refused beyond it",
			size.Live, c.QuotaBytes))
	}
	if keep, err := maintenance.ParseRetention(c.AutoCompactionMode, c.AutoCompactionRetention); err == nil && keep == (maintenance.Retention{}) {
		warnings = append(warnings, fmt.Sprintf("auto-compaction-retention is 0, but history is compacted beyond %d bytes (%d now); "+
			"raise history-bytes, and quota-backend-bytes to four times that, to keep more", historyBound(c), size.History))
	}
	return warnings
}

// logSettings logs what is in force, and warns about settings that are not.
func (s *Server) logSettings(m *state.Machine) {
	s.log.Info("membership in force", "cluster-id", hex(s.identity.ClusterID), "cluster-version", m.ClusterVersion(),
		"members", formatCluster(m.Members()))
	warnings := append(contradictions(s.cfg, m.Members(), s.self()), spaceWarnings(s.cfg, m.Size())...)
	if limit := s.cfg.Membership.MaxClusterVersion; limit > 0 && limit < int(m.ClusterVersion()) {
		warnings = append(warnings, fmt.Sprintf("max-cluster-version %d comes too late: the cluster is at version %d", limit, m.ClusterVersion()))
	}
	for _, w := range warnings {
		s.log.Warn(w)
	}
}
