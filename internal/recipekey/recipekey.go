// Package recipekey tells the keys of locks, semaphores and elections from a program's own, for typed values and caches.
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
package recipekey

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// format lists the fields of a JSON object.
type format struct{ required, optional []string }

var (
	contender = format{[]string{"owner"}, []string{"id", "info", "request", "broken", "mode", "permits", "limit", "waits", "tries"}}
	record    = format{nil, []string{"id", "digest", "priority", "preempts"}}
	request   = format{nil, []string{"by", "reason", "to"}}
	marker    = format{[]string{"unhealthy", "error"}, nil}

	// leased are the keys that consist of a recipe's name and a suffix, and have a lease.
	leased = []struct {
		suffix string
		format format
	}{
		{layout.DelaySuffix, format{[]string{"token", "lease"}, []string{"owner", "digest", "process"}}},
		{layout.OnceSuffix, format{[]string{"owner", "at", "period"}, []string{"early", "term"}}},
		{layout.NextSuffix, format{[]string{"to", "term"}, []string{"preemptible", "former"}}},
	}

	requestName = regexp.MustCompile(regexp.QuoteMeta(layout.RequestsDir) + `[0-9]+(/[0-9a-f-]{36})?$`)
	limitValue  = regexp.MustCompile(`^\{"limit":[0-9]+(,"set":true)?\}$`) // semaphores compare the bytes
	processID   = regexp.MustCompile(`^"[0-9a-f-]{36}"$`)
)

// parse returns the fields of value, and whether it has the format.
func (f format) parse(value []byte) (fields map[string]json.RawMessage, ok bool) {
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

func (f format) matches(value []byte) bool {
	_, ok := f.parse(value)
	return ok
}

// isContender reports whether value is that of a lock's holder or waiter.
func isContender(value []byte) bool {
	fields, ok := contender.parse(value)
	return ok && (fields["id"] == nil || processID.Match(fields["id"]))
}

// ByName reports whether the key, given as a prefix and the rest, has a name that a recipe's key could have. If that is the
// name of a lease, it returns the lease: the key is a recipe's only while it is attached to it.
func ByName(prefix, key string) (lease int64, possible bool) {
	_, last := layout.Split(key)
	if strings.HasSuffix(last, layout.LimitSuffix) || isRequest(prefix, key) || isMarker(prefix, key) {
		return 0, true
	}
	for _, kind := range leased {
		if strings.HasSuffix(last, kind.suffix) {
			return 0, true
		}
	}
	digits := layout.LeaseDigits(last)
	if len(digits) < layout.LeaseDigitsMin || strings.Trim(digits, "0123456789abcdef") != "" {
		return 0, false
	}
	lease, err := strconv.ParseInt(digits, 16, 64)
	if err != nil || lease == 0 {
		return 0, false
	}
	return lease, true
}

// isMarker reports whether a key has the name of an unhealthy candidate's or instance's, "<name>.unhealthy/<id>".
func isMarker(prefix, key string) bool {
	return mentions(prefix, key, layout.UnhealthyDir) && layout.InDir(prefix+key, layout.UnhealthyDir)
}

func isRequest(prefix, key string) bool {
	return mentions(prefix, key, layout.RequestsDir) && requestName.MatchString(prefix+key)
}

// mentions reports whether the prefix or the key has the name of a directory. It saves joining them for most keys.
func mentions(prefix, key, dir string) bool {
	dir = strings.TrimSuffix(dir, "/")
	return strings.Contains(key, dir) || strings.Contains(prefix, dir)
}
