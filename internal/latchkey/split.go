package latchkey

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
)

// checkOneCluster returns an error if the endpoints belong to several clusters, or several of them claim to lead. Each of
// them may look healthy, while clients see different data depending on where they connect.
func checkOneCluster(statuses []client.Status) error {
	clusters, leaders := make(map[uint64][]string), make(map[uint64][]string)
	for _, s := range statuses {
		clusters[s.ClusterID] = append(clusters[s.ClusterID], s.Endpoint)
		if s.Leader != 0 && s.Leader == s.MemberID {
			leaders[s.MemberID] = append(leaders[s.MemberID], s.Endpoint)
		}
	}
	switch {
	case len(clusters) > 1:
		return fmt.Errorf("the endpoints belong to %d different clusters: %s; compare their `latchkey member list`", len(clusters), listByID(clusters))
	case len(leaders) > 1:
		return fmt.Errorf("%d members claim to be the leader: %s; unless an election was under way, the cluster is split", len(leaders), listByID(leaders))
	}
	return nil
}

func listByID(endpoints map[uint64][]string) string {
	var parts []string
	for _, id := range slices.Sorted(maps.Keys(endpoints)) {
		parts = append(parts, fmt.Sprintf("%s at %s", hexID(id), strings.Join(endpoints[id], ",")))
	}
	return strings.Join(parts, ", ")
}

// statusesOf returns the status of each endpoint that has told it.
func statusesOf(checks ...healthCheck) (statuses []client.Status) {
	for _, c := range checks {
		if c.status.ClusterID != 0 {
			statuses = append(statuses, c.status)
		}
	}
	return statuses
}
