package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/release"
)

// unfinishedUpgrade says what is left of an upgrade, or returns "". It leaves out members that report no release.
func unfinishedUpgrade(statuses []client.Status) string {
	var running []string
	clusterVersion := 0
	for _, s := range statuses {
		version, _, _ := strings.Cut(s.LatchkeyVersion, "+") // without the commit
		if version != "" && !slices.Contains(running, version) {
			running = append(running, version)
		}
		clusterVersion = max(clusterVersion, s.ClusterVersion)
	}
	if len(running) > 1 {
		slices.Sort(running)
		return fmt.Sprintf("the members run the releases %s; latchkey version --cluster shows which", strings.Join(running, " and "))
	}
	if slices.Contains(running, release.Current.Version) && clusterVersion < release.Current.ClusterVersion {
		return fmt.Sprintf("the cluster version is %d; it rises to %d when all members run %s without --max-cluster-version",
			clusterVersion, release.Current.ClusterVersion, release.Current.Version)
	}
	return ""
}
