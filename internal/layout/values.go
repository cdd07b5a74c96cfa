package layout

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
)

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
