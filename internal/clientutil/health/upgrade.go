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
	if slices.ContainsFunc(running, supportsLatestClusterVersion) && clusterVersion < release.Current.ClusterVersion {
		return fmt.Sprintf("the cluster version is %d; it rises to %d when all members run %s without --max-cluster-version",
			clusterVersion, release.Current.ClusterVersion, running[0])
	}
	return ""
}

// supportsLatestClusterVersion reports whether a release has the same highest cluster version as this one.
func supportsLatestClusterVersion(version string) bool {
	return version == release.Current.Version || slices.ContainsFunc(release.Earlier, func(r release.Release) bool {
		return r.Version == version && r.ClusterVersion == release.Current.ClusterVersion
	})
}
