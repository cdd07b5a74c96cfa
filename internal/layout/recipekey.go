package layout

import (
	"regexp"
	"strconv"
	"strings"
)

// requestKey matches the key of a request to release a lock, "<name>.req/<token>", and the key of a request to step
// down as leader, "<name>.req/<term>/<id>".
var requestKey = regexp.MustCompile(regexp.QuoteMeta(RequestsDir) + `[0-9]+(/[0-9a-f-]{36})?$`)

// MayBeRecipeKey reports, from the name alone, whether prefix+key may belong to a lock, a semaphore, an election, a
// barrier or a latch. [RecipeFilter.Hides] decides with the value.
//
// If the key is named after a lease, MayBeRecipeKey also returns that lease. The key is then a recipe's only while it is
// attached to that lease. For example:
//
//	key               lease        possible
//	"jobs/1a2b3c4d"   0x1a2b3c4d   true
//	"jobs.limit"      0            true
//	"jobs/nightly"    0            false
func MayBeRecipeKey(prefix, key string) (lease int64, possible bool) {
	_, last := Split(key)
	if strings.HasSuffix(last, LimitSuffix) || isRequestKey(prefix, key) || isUnhealthyKey(prefix, key) || mayBeBarrierKey(prefix, key) {
		return 0, true
	}
	for _, kind := range leasedSuffixes {
		if strings.HasSuffix(last, kind.suffix) {
			return 0, true
		}
	}
	digits := LeaseDigits(last)
	resemblesLease := len(digits) >= LeaseDigitsMin && strings.Trim(digits, "0123456789abcdef") == ""
	if !resemblesLease {
		return 0, false
	}
	lease, err := strconv.ParseInt(digits, 16, 64)
	if err != nil || lease == 0 {
		return 0, false
	}
	return lease, true
}

// isUnhealthyKey reports whether prefix+key has the form "<name>.unhealthy/<id>", which marks a candidate or a service
// instance whose health check fails.
func isUnhealthyKey(prefix, key string) bool {
	return containsDir(prefix, key, UnhealthyDir) && InDir(prefix+key, UnhealthyDir)
}

// isRequestKey reports whether prefix+key matches requestKey.
func isRequestKey(prefix, key string) bool {
	return containsDir(prefix, key, RequestsDir) && requestKey.MatchString(prefix+key)
}

// containsDir reports whether prefix or key contains dir, ignoring the slash at the end of dir. This cheap test rules out
// most keys before the caller concatenates prefix and key.
func containsDir(prefix, key, dir string) bool {
	dir = strings.TrimSuffix(dir, "/")
	return strings.Contains(key, dir) || strings.Contains(prefix, dir)
}

// CandidateRecordKey returns the key of the record that exists if kv is a candidate in an election: the candidate
// "<name>/<lease>" has the record "<name>.prio/<lease>". The result includes the prefix. The result is "" if kv cannot be
// a candidate, because kv is not named after its own lease.
func CandidateRecordKey(prefix string, kv KV) string {
	if kv.Lease == 0 {
		return ""
	}
	parent, last := Split(prefix + kv.Key)
	if parent == "" || last != ID(kv.Lease) {
		return ""
	}
	return parent + RecordsDir + last
}

// IsCandidateRecord reports whether kv has the name, the lease and the value of a candidate's record.
func IsCandidateRecord(prefix string, kv KV) bool {
	key := prefix + kv.Key
	_, last := Split(key)
	hasRecordName := InDir(key, RecordsDir) && last == ID(kv.Lease)
	return hasRecordName && recordFormat.matches(kv.Value)
}
