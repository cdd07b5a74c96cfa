package layout

import (
	"encoding/json"
	"strconv"
	"strings"
)

// LeaseDigitsMin is the length from which a segment is taken for a lease id without the key's lease at hand. Sessions have
// random ids of 63 bits.
const LeaseDigitsMin = 8

// ID returns "<lease>", the last segment of the key of a lock's contender or an election's candidate.
func ID(lease int64) string { return strconv.FormatInt(lease, 16) }

// NumberedID returns "<lease>.<n>", the last segment of a key of which a session may have several.
func NumberedID(lease int64, n uint64) string {
	return NumberedPrefix(lease) + strconv.FormatUint(n, 10)
}

// NumberedPrefix returns what each [NumberedID] of a lease begins with.
func NumberedPrefix(lease int64) string { return ID(lease) + "." }

// ParseID is the inverse of [ID] and [NumberedID], for the recipes' protocols. Unlike [ParseContender] it accepts upper case and
// leading zeros, so that a client which writes those is waited for.
func ParseID(segment string) (lease int64, numbered, ok bool) {
	digits, n, numbered := strings.Cut(segment, ".")
	id, err := strconv.ParseUint(digits, 16, 64)
	if err == nil && numbered {
		_, err = strconv.ParseUint(n, 10, 64)
	}
	if err != nil {
		return 0, false, false
	}
	return int64(id), numbered, true
}

// LeaseDigits returns a segment "<lease>" or "<lease>.<n>" without the number. It returns "" if anything else follows a dot.
func LeaseDigits(segment string) string {
	digits, n, numbered := strings.Cut(segment, ".")
	if numbered && (n == "" || strings.Trim(n, "0123456789") != "") {
		return ""
	}
	return digits
}

// Contender is what the key of a holder, a waiter or a candidate says.
type Contender struct {
	Name    string
	Recipe  string // Exclusive, RWLock or Semaphore
	Segment string // of a read-write lock: ReadSegment or WriteSegment
	Lease   int64
}

// ParseContender judges a key by its name alone. The key is a contender's only if it has the result's lease, and, if it is
// [Ambiguous], only if [ContenderOf] agrees.
func ParseContender(key string) (Contender, bool) {
	parent, last := Split(key)
	digits := LeaseDigits(last)
	lease, err := strconv.ParseInt(digits, 16, 64)
	if parent == "" || err != nil || lease == 0 || ID(lease) != digits {
		return Contender{}, false
	}
	if digits == last {
		return Contender{Name: parent, Recipe: Exclusive, Lease: lease}, true
	}
	if name, segment := Split(parent); name != "" && ReservedBy(segment) == RWLock {
		return Contender{Name: name, Recipe: RWLock, Segment: segment, Lease: lease}, true
	}
	return Contender{Name: parent, Recipe: Semaphore, Lease: lease}, true
}

// Ambiguous reports whether a key that [ParseContender] accepts may also be a candidate's record, a window's deadline, a
// barrier's member or a token bucket.
func Ambiguous(key string) bool {
	return InDir(key, RecordsDir) || inWindows(key) || inBarrier(key) || RateRootOf(key) != ""
}

// ContenderOf returns the holder, waiter or candidate that a stored key stands for, if any.
func ContenderOf(key string, value []byte, lease int64) (Contender, bool) {
	c, ok := ParseContender(key)
	switch {
	case !ok || c.Lease != lease || isBucket(key, value):
		return Contender{}, false
	case c.Recipe == Semaphore && inBarrier(key):
		return c, fieldsOf(value)["permits"] != nil
	case inWindows(key):
		fields := fieldsOf(value)
		return c, fields["until"] == nil || fields["term"] == nil
	}
	_, isRecord := ElectionOfRecord(key, value, lease)
	return c, !isRecord
}

// ElectionOfRecord returns the election in which a stored key is a candidate's record, if it is one. The value of a lock
// with a name such as "x.prio" has an owner, or is empty.
func ElectionOfRecord(key string, value []byte, lease int64) (name string, ok bool) {
	name, ok = CutDir(key, RecordsDir)
	if _, last := Split(key); !ok || last != ID(lease) {
		return "", false
	}
	fields := fieldsOf(value)
	return name, fields != nil && fields["owner"] == nil
}

func inBarrier(key string) bool {
	return InDir(key, BarrierMembersDir) || InDir(key, BarrierArrivalsDir)
}

// fieldsOf returns the fields of a JSON object, or nil for any other value.
func fieldsOf(value []byte) (fields map[string]json.RawMessage) {
	if json.Unmarshal(value, &fields) != nil {
		return nil
	}
	return fields
}
