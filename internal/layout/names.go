package layout

import (
	"slices"
	"strconv"
	"strings"
)

// The keys "<name><suffix>".
const (
	DelaySuffix       = ".delay" // a lock's last holder, with WithDelay
	OnceSuffix        = ".once"  // a lock's last run, with OncePer
	LimitSuffix       = ".limit" // a semaphore's limit
	NextSuffix        = ".next"  // an election's successor
	BarrierSuffix     = ".gen"   // a barrier's record
	LatchCountSuffix  = ".count"
	LatchDownsSuffix  = ".downs"
	LatchOpenSuffix   = ".open"
	LastFailureSuffix = UnhealthyDir + "last" // why a leader or an instance has failed
)

// The prefixes "<name><dir>".
const (
	RecordsDir   = ".prio/"      // the records of an election's candidates
	RequestsDir  = ".req/"       // requests to release or to step down
	SharesDir    = ".shares/"    // a partitioner's locks
	UnhealthyDir = ".unhealthy/" // candidates and instances whose health checks fail

	ReadersDir = "/" + ReadSegment + "/"
	WritersDir = "/" + WriteSegment + "/"

	BarrierDir         = "/" + barrierSegment + "/"
	BarrierMembersDir  = BarrierDir + "m/"
	BarrierArrivalsDir = BarrierDir + "a/"
	BarrierFinishedDir = BarrierDir + "f/"
	BarrierCountersDir = BarrierDir + "c/"
	LatchDoneDir       = "/" + latchSegment + "/"
)

// The segments that recipes reserve below a name.
const (
	ReadSegment    = "read"
	WriteSegment   = "write"
	barrierSegment = "g"
	latchSegment   = "d"
)

// MarkerRoot is the prefix of a client's idempotency markers.
const MarkerRoot = "latchkey.tx/"

// The recipes that are recognized by their keys, as errors name them.
const (
	Exclusive = "lock or election"
	RWLock    = "read-write lock"
	Semaphore = "semaphore"
	Barrier   = "barrier"
	Latch     = "latch"
	Unknown   = "unknown" // a key that no recipe has written
)

// ReservedBy returns the recipe that stores keys below "<name>/<segment>/", or "".
func ReservedBy(segment string) (recipe string) {
	switch segment {
	case ReadSegment, WriteSegment:
		return RWLock
	case barrierSegment:
		return Barrier
	case latchSegment:
		return Latch
	}
	return ""
}

var (
	helperSuffixes = []string{
		DelaySuffix, OnceSuffix, LimitSuffix, NextSuffix, BarrierSuffix, LatchCountSuffix, LatchDownsSuffix, LatchOpenSuffix,
	}
	helperDirs = []string{RecordsDir, RequestsDir, SharesDir, UnhealthyDir, MarkerRoot}
)

// IsHelperKey reports whether a key has the form of one that a recipe stores beside its name, such as "<name>.limit" or
// "<name>.prio/<lease>". A user may choose a name or an id of that form too, so a recipe skips such a key only if the value
// is not one of its own records.
func IsHelperKey(key string) bool {
	return slices.ContainsFunc(helperSuffixes, func(s string) bool { return strings.HasSuffix(key, s) }) ||
		slices.ContainsFunc(helperDirs, func(d string) bool { return strings.Contains(key, d) })
}

// IsMarker reports whether a key is "latchkey.tx/<lease>/<n>" in any namespace.
func IsMarker(key string) bool {
	at := strings.LastIndex(key, MarkerRoot)
	if at < 0 {
		return false
	}
	lease, n, _ := strings.Cut(key[at+len(MarkerRoot):], "/")
	_, leaseErr := strconv.ParseUint(lease, 16, 64)
	_, nErr := strconv.ParseUint(n, 10, 64)
	return leaseErr == nil && nErr == nil
}

// Split returns the parts of a key before and after its last slash.
func Split(key string) (parent, last string) {
	at := strings.LastIndexByte(key, '/')
	return key[:max(at, 0)], key[at+1:]
}

// LastSegment returns the last segment of a name, ignoring any slashes at its end.
func LastSegment(name string) string {
	_, last := Split(strings.TrimRight(name, "/"))
	return last
}

// CutDir returns the name in a key "<name><dir><segment>", and whether the key has that form.
func CutDir(key, dir string) (name string, ok bool) {
	return strings.CutSuffix(key[:strings.LastIndexByte(key, '/')+1], dir)
}

// InDir reports whether a key has the form "<name><dir><segment>".
func InDir(key, dir string) bool {
	_, ok := CutDir(key, dir)
	return ok
}
