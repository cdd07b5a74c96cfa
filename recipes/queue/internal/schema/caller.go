package schema

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// CallerKey has the [Caller] of a source of combined requests. A hash is too long to be taken for a lease, so no list of
// locks shows the key.
func CallerKey(hash string) string { return layout.QueueCallers + hash }

// Caller is the state of a caller's combined requests. Those above Applied and up to Closed are void.
type Caller struct {
	Closed  uint64   // no request up to this number is applied any more
	Applied uint64   // the number of the last request that was applied; 0 for none
	Sum     string   // identifies all jobs of the bulk request that it is part of; otherwise empty
	Jobs    []string // the IDs of the items that it has added
}

// sumMark precedes a sum. No ID begins with it.
const sumMark = "="

// Encode returns the value of a caller's key. It begins with Closed, so that a transaction can compare that.
func (c Caller) Encode() []byte {
	value := fmt.Appendf(nil, "%016x %016x", c.Closed, c.Applied)
	if c.Sum != "" {
		value = append(value, " "+sumMark+c.Sum...)
	}
	for _, job := range c.Jobs {
		value = append(value, ' ')
		value = append(value, job...)
	}
	return value
}

// DecodeCaller reads a caller's key. A missing key is the zero Caller.
func DecodeCaller(kv KV) (c Caller, ok bool) {
	if kv.Key == "" {
		return Caller{}, true
	}
	fields := strings.Fields(string(kv.Value))
	if len(fields) < 2 {
		return Caller{}, false
	}
	closed, closedErr := strconv.ParseUint(fields[0], 16, 64)
	applied, appliedErr := strconv.ParseUint(fields[1], 16, 64)
	if closedErr != nil || appliedErr != nil {
		return Caller{}, false
	}
	c = Caller{Closed: closed, Applied: applied, Jobs: fields[2:]}
	if len(c.Jobs) > 0 && strings.HasPrefix(c.Jobs[0], sumMark) {
		c.Sum = c.Jobs[0][len(sumMark):]
		c.Jobs = c.Jobs[1:]
	}
	return c, true
}

// Request is a combined request, as a batch writes it.
type Request struct {
	Key    string // of its caller
	Number uint64
	// Creates means that the key is expected to be missing. No single condition accepts both a missing key and a lower number.
	Creates bool
	Lease   int64
	Sum     string
	Jobs    []string
}

// bound is greater than the value of a key that admits the request.
func (r *Request) bound() []byte { return fmt.Appendf(nil, "%016x", r.Number) }

// IsInTurn reports whether the caller's key, as it was read, admits the request.
func (r *Request) IsInTurn(kv KV) bool { return string(kv.Value) < string(r.bound()) }

// inTurn is IsInTurn as a condition. It also fails if Creates is wrong.
func (r *Request) inTurn() Compare {
	if r.Creates {
		return Missing(r.Key)
	}
	return Compare{Key: r.Key, Field: FieldValue, Less: true, Value: r.bound()}
}

// put stores that the request was applied.
func (r *Request) put() Op {
	caller := Caller{Closed: r.Number, Applied: r.Number, Sum: r.Sum, Jobs: r.Jobs}
	return Op{Kind: OpPut, Key: r.Key, Value: caller.Encode(), Lease: r.Lease}
}
