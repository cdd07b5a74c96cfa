package schema

import "encoding/json"

// The versions of a worker.
const (
	// VersionDropsEnded is the version from which a worker removes a group's ended job from its journal of an old shard at once.
	VersionDropsEnded = 3
	// VersionKnowsTenants is the version from which a worker accepts [TenantsVersion].
	VersionKnowsTenants = 4
)

// WorkerVersion returns the version in the value of a worker's key, or 0.
func WorkerVersion(value []byte) int {
	var info struct {
		Version int `json:"version"`
	}
	_ = json.Unmarshal(value, &info) // a damaged value has no version
	return info.Version
}
