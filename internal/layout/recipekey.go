package layout

import (
	"regexp"
	"strconv"
	"strings"
)

// This file tells the keys of locks, semaphores and elections from a program's own, for typed values and caches.
// docs/internals/keys.md has the formats.
//
// A key is a recipe's only if both its name and its value show it: programs also name their own keys after a lease. Three cases
// need more:
//
//   - A candidate's value is the program's. Its key is recognized by the record "<name>.prio/<lease>", which is created and
//     deleted with it.
//   - The empty value of etcd's locks, and a semaphore's limit, which has no lease, could be a program's too. They are data if
//     the program's codec would write exactly those bytes.
//   - A program's type may have an owner and only a lock's fields. What its codec would write is then data too.

var requestKey = regexp.MustCompile(regexp.QuoteMeta(RequestsDir) + `[0-9]+(/[0-9a-f-]{36})?$`)

// MayBeRecipeKey reports whether the key, given as a prefix and the rest, has a name that a recipe's key could have. If that is the
// name of a lease, it returns the lease: the key is a recipe's only while it is attached to it.
func MayBeRecipeKey(prefix, key string) (lease int64, possible bool) {
	_, last := Split(key)
	if strings.HasSuffix(last, LimitSuffix) || isRequestKey(prefix, key) || isUnhealthyKey(prefix, key) {
		return 0, true
	}
	for _, kind := range leasedSuffixes {
		if strings.HasSuffix(last, kind.suffix) {
			return 0, true
		}
	}
	digits := LeaseDigits(last)
	if len(digits) < LeaseDigitsMin || strings.Trim(digits, "0123456789abcdef") != "" {
		return 0, false
	}
	lease, err := strconv.ParseInt(digits, 16, 64)
	if err != nil || lease == 0 {
		return 0, false
	}
	return lease, true
}

// isUnhealthyKey reports whether a key has the name of an unhealthy candidate's or instance's, "<name>.unhealthy/<id>".
func isUnhealthyKey(prefix, key string) bool {
	return containsDir(prefix, key, UnhealthyDir) && InDir(prefix+key, UnhealthyDir)
}

func isRequestKey(prefix, key string) bool {
	return containsDir(prefix, key, RequestsDir) && requestKey.MatchString(prefix+key)
}

// containsDir reports whether the prefix or the key has the name of a directory. It saves joining them for most keys.
func containsDir(prefix, key, dir string) bool {
	dir = strings.TrimSuffix(dir, "/")
	return strings.Contains(key, dir) || strings.Contains(prefix, dir)
}

// CandidateRecordKey returns the key, with the prefix, of the record that kv has if it is a candidate. It returns "" if kv cannot be one.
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

// IsCandidateRecord reports whether kv is a candidate's record.
func IsCandidateRecord(prefix string, kv KV) bool {
	key := prefix + kv.Key
	_, last := Split(key)
	return InDir(key, RecordsDir) && last == ID(kv.Lease) && recordFormat.matches(kv.Value)
}
