package naming

import (
	"slices"
	"strings"
)

// The recipes that other recipes recognize by their keys.
const (
	RWLock    = "read-write lock"
	Semaphore = "semaphore"
	Barrier   = "barrier"
	Latch     = "latch"
	Unknown   = "unknown" // a key that no recipe has written
)

// ReservedBy returns the recipe that stores keys below "<name>/<segment>/", or "".
func ReservedBy(segment string) (recipe string) {
	switch segment {
	case "read", "write":
		return RWLock
	case "g":
		return Barrier
	case "d":
		return Latch
	}
	return ""
}

var (
	// helperSuffixes end the keys "<name><suffix>".
	helperSuffixes = []string{".delay", ".once", ".limit", ".next", ".gen", ".count", ".downs", ".open"}
	// helperDirectories are part of the keys "<name><directory>...".
	helperDirectories = []string{".prio/", ".req/", ".shares/", ".unhealthy/", "latchkey.tx/"}
)

// IsHelperKey reports whether a key has the form of one that a recipe stores
// beside its name, such as "<name>.limit" or "<name>.prio/<lease>"; docs/internals/keys.md
// lists them. A user may choose a name or an id of that form too, so a recipe
// skips such a key only if the value is not one of its own records.
func IsHelperKey(key string) bool {
	return slices.ContainsFunc(helperSuffixes, func(s string) bool { return strings.HasSuffix(key, s) }) ||
		slices.ContainsFunc(helperDirectories, func(d string) bool { return strings.Contains(key, d) })
}
