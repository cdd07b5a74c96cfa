package server

import (
	"fmt"

	"github.com/latchkey-go/latchkey/server/internal/cluster"
	"github.com/latchkey-go/latchkey/server/internal/maintenance"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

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
			"raise history-bytes, and quota-backend-bytes to four times that, to keep more", historyLimit(c), size.History))
	}
	return warnings
}

// logSettings logs the effective membership, and warns about settings that have no effect or are unsafe.
func (s *server) logSettings(m *state.Machine) {
	s.log.Info("current membership", "cluster-id", hex(s.identity.ClusterID), "cluster-version", m.ClusterVersion(),
		"members", cluster.Format(m.Members()))
	flags := cluster.Settings{
		Name: s.cfg.Name, InitialCluster: s.cfg.InitialCluster, ByDNS: s.cfg.Membership.DNS.wanted(),
		ListenPeerURLs: s.cfg.ListenPeerURLs, AdvertisePeerURLs: s.cfg.AdvertisePeerURLs,
	}
	warnings := append(cluster.Contradictions(flags, m.Members(), s.cluster.Self()), spaceWarnings(s.cfg, m.Size())...)
	if limit := s.cfg.Membership.MaxClusterVersion; limit > 0 && limit < int(m.ClusterVersion()) {
		warnings = append(warnings, fmt.Sprintf("max-cluster-version %d has no effect: the cluster is already at version %d", limit, m.ClusterVersion()))
	}
	clients := s.security.clients
	members := s.security.members
	if m.Auth().Enabled() && clients != nil && members != nil && members.AcceptsAllOf(clients) {
		warnings = append(warnings, "clients and members have the same CA, so a user's certificate can pass for a member: "+
			"use two CAs, or set peer-cert-allowed-cn")
	}
	for _, w := range warnings {
		s.log.Warn(w)
	}
}
