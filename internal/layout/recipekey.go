package layout

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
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

// objectFormat lists the fields of a JSON object.
type objectFormat struct{ required, optional []string }

var (
	contenderFormat = objectFormat{[]string{"owner"}, []string{"id", "info", "request", "broken", "mode", "permits", "limit", "waits", "tries"}}
	recordFormat    = objectFormat{nil, []string{"id", "digest", "priority", "preempts"}}
	requestFormat   = objectFormat{nil, []string{"by", "reason", "to"}}
	unhealthyFormat = objectFormat{[]string{"unhealthy", "error"}, nil}

	// leasedSuffixes are the keys that consist of a recipe's name and a suffix, and have a lease.
	leasedSuffixes = []struct {
		suffix string
		format objectFormat
	}{
		{DelaySuffix, objectFormat{[]string{"token", "lease"}, []string{"owner", "digest", "process"}}},
		{OnceSuffix, objectFormat{[]string{"owner", "at", "period"}, []string{"early", "term"}}},
		{NextSuffix, objectFormat{[]string{"to", "term"}, []string{"preemptible", "former"}}},
	}

	requestKey = regexp.MustCompile(regexp.QuoteMeta(RequestsDir) + `[0-9]+(/[0-9a-f-]{36})?$`)
	limitValue = regexp.MustCompile(`^\{"limit":[0-9]+(,"set":true)?\}$`) // semaphores compare the bytes
	processID  = regexp.MustCompile(`^"[0-9a-f-]{36}"$`)
)

// parse returns the fields of value, and whether it has the format.
func (f objectFormat) parse(value []byte) (fields map[string]json.RawMessage, ok bool) {
	for _, name := range f.required {
		if !bytes.Contains(value, []byte(name)) { // saves decoding most of a program's values
			return nil, false
		}
	}
	if json.Unmarshal(value, &fields) != nil || fields == nil {
		return nil, false
	}
	required := 0
	for name := range fields {
		if slices.Contains(f.required, name) {
			required++
		} else if !slices.Contains(f.optional, name) {
			return nil, false
		}
	}
	return fields, required == len(f.required)
}

func (f objectFormat) matches(value []byte) bool {
	_, ok := f.parse(value)
	return ok
}

// isContenderValue reports whether value is that of a lock's holder or waiter.
func isContenderValue(value []byte) bool {
	fields, ok := contenderFormat.parse(value)
	return ok && (fields["id"] == nil || processID.Match(fields["id"]))
}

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
