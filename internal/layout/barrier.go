package layout

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
)

// LatchIDBytesMax bounds an id that a latch counts.
const LatchIDBytesMax = 512

var (
	// barrierFormat is the value of "<name>.gen", a barrier's record.
	barrierFormat = objectFormat{
		required: []string{"recipe", "on_loss", "phase"},
		optional: []string{"parties", "action", "trip", "acting", "broken", "roll_call", "abandoned"},
	}
	// partyFormat is the value of a party's keys "<name>/g/m/<lease>.<n>" and "<name>/g/a/<lease>.<n>".
	partyFormat = objectFormat{required: []string{"name"}, optional: []string{"responds"}}
	// gateFormat is the value of a closed gate, whose key has any name.
	gateFormat = objectFormat{required: []string{"holder", "client", "lease"}}

	barrierKind = regexp.MustCompile(`^"(double|cyclic|phaser)"$`)
	latchTarget = regexp.MustCompile(`^[1-9][0-9]*$`)

	barrierCounters = []string{"came", "left", "withdrawn", "gaveup"}
	latchSuffixes   = []string{LatchCountSuffix, LatchDownsSuffix, LatchOpenSuffix}
)

// mayBeBarrierKey reports whether prefix+key has the name of a barrier's or latch's key without a lease.
func mayBeBarrierKey(prefix, key string) bool {
	if strings.HasSuffix(key, BarrierSuffix) || slices.ContainsFunc(latchSuffixes, func(s string) bool { return strings.HasSuffix(key, s) }) {
		return true
	}
	full := prefix + key
	return InDir(full, BarrierCountersDir) || InDir(full, BarrierFinishedDir) || InDir(full, LatchDoneDir)
}

// isBarrierKey reports whether a key without a lease is a barrier's record, counter or mark of a finished party.
func isBarrierKey(key string, value []byte) bool {
	_, last := Split(key)
	switch {
	case InDir(key, BarrierCountersDir) && slices.Contains(barrierCounters, last):
		return isPartyID(string(value))
	case InDir(key, BarrierFinishedDir) && isPartyID(last):
		return len(value) == 0
	case strings.HasSuffix(key, BarrierSuffix):
		fields, ok := barrierFormat.parse(value)
		return ok && barrierKind.Match(fields["recipe"])
	}
	return false
}

// isPartyID reports whether text is "<lease>.<n>".
func isPartyID(text string) bool {
	_, numbered, ok := ParseID(text)
	return ok && numbered && len(LeaseDigits(text)) >= LeaseDigitsMin
}

// isParty reports whether a key that is named after its lease is a party's.
func isParty(key string, value []byte) bool {
	isResponse := len(value) == 0 && InDir(key, BarrierArrivalsDir)
	return isResponse || inBarrier(key) && partyFormat.matches(value)
}

// IsGate reports whether value is that of a gate with a holder.
func IsGate(value []byte) bool {
	if !bytes.HasPrefix(value, []byte(`{"holder":`)) { // saves searching every value
		return false
	}
	fields, ok := gateFormat.parse(value)
	return ok && processID.Match(fields["client"])
}

// resemblesLatchKey reports whether a key without a lease has the name and the value of a latch's. Those values are plain, so a
// program's may look the same. An id that begins like a JSON object, array or string is taken for the program's value.
func resemblesLatchKey(key string, value []byte) bool {
	switch {
	case len(value) == 0:
		return InDir(key, LatchDoneDir)
	case strings.HasSuffix(key, LatchCountSuffix):
		return latchTarget.Match(value)
	case strings.HasSuffix(key, LatchDownsSuffix), strings.HasSuffix(key, LatchOpenSuffix):
		return len(value) <= LatchIDBytesMax && !slices.Contains(value, '/') && !strings.ContainsRune(`{["`, rune(value[0]))
	}
	return false
}
