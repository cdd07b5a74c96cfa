package layout

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
)

// objectFormat describes the JSON object that a recipe stores in one kind of key. A value has the format if it has all
// required fields, and otherwise only optional fields. docs/internals/keys.md says what the fields mean.
type objectFormat struct{ required, optional []string }

var (
	// contenderFormat is the value of a holder or waiter of a lock or semaphore, such as "<name>/<lease>".
	contenderFormat = objectFormat{
		required: []string{"owner"},
		optional: []string{"id", "info", "request", "broken", "mode", "permits", "limit", "waits", "tries"},
	}
	// recordFormat is the value of "<name>.prio/<lease>", the record of a candidate in an election.
	recordFormat = objectFormat{optional: []string{"id", "digest", "priority", "preempts"}}
	// requestFormat is the value of a request to release or to step down, below "<name>.req/".
	requestFormat = objectFormat{optional: []string{"by", "reason", "to"}}
	// unhealthyFormat is the value of "<name>.unhealthy/<id>", which marks a failing health check.
	unhealthyFormat = objectFormat{required: []string{"unhealthy", "error"}}
)

// leasedSuffixes lists the keys "<name><suffix>" that have a lease, with the formats of their values.
var leasedSuffixes = []struct {
	suffix string
	format objectFormat
}{
	{DelaySuffix, objectFormat{required: []string{"token", "lease"}, optional: []string{"owner", "digest", "process"}}},
	{OnceSuffix, objectFormat{required: []string{"owner", "at", "period"}, optional: []string{"early", "term"}}},
	{NextSuffix, objectFormat{required: []string{"to", "term"}, optional: []string{"preemptible", "former"}}},
}

var (
	// limitValue matches the value of a semaphore's "<name>.limit". Semaphores compare the bytes, so the spelling is fixed.
	limitValue = regexp.MustCompile(`^\{"limit":[0-9]+(,"set":true)?\}$`)
	// processID matches a contender's field "id": the UUID of its process, as a JSON string.
	processID = regexp.MustCompile(`^"[0-9a-f-]{36}"$`)
)

// parse returns the fields of value, and whether value has the format.
func (f objectFormat) parse(value []byte) (fields map[string]json.RawMessage, ok bool) {
	for _, name := range f.required {
		if !bytes.Contains(value, []byte(name)) { // saves decoding most of a program's values
			return nil, false
		}
	}
	err := json.Unmarshal(value, &fields)
	if err != nil || fields == nil {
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

// matches reports whether value has the format.
func (f objectFormat) matches(value []byte) bool {
	_, ok := f.parse(value)
	return ok
}

// isContenderValue reports whether value has contenderFormat, and its id, if any, is a process's UUID.
func isContenderValue(value []byte) bool {
	fields, ok := contenderFormat.parse(value)
	return ok && (fields["id"] == nil || processID.Match(fields["id"]))
}
