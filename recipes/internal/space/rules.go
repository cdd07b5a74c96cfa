package space

import "github.com/latchkey-go/latchkey/client"

// Kind says how much of a quota a [Record] may fill.
type Kind uint8

// The kinds of records, from the lowest limit to the highest.
const (
	Detail   Kind = iota // an error text or a history
	Retry                // the counts and due time of a job
	Letter               // a dead letter
	Blocking             // a dead letter that work waits for, or that a handler wants; only a Letter in the store, which others share
	Urgent               // a record without which healthy jobs or messages would wait
	Progress             // which jobs of a chunk have succeeded, or that a job with a TTL has started
)

const (
	// limitPercent is the share of a quota that producers may fill.
	limitPercent = 90
	// drainingPercent is the limit for [Draining]. A NOSPACE alarm of Latchkey clears below 95 %.
	drainingPercent = 94
	// Beyond those limits, a queue or topic may hold a quarter of what is free below 95 % of the quota. That is 1.25 % of
	// the quota at first, and less as it fills. So the largest are refused first, and all together stay below 95 %.
	ceilingPercent = 95
	freeDivisor    = 4
	// handOffBytes is the backlog up to which a queue or topic takes the writes of draining transactions however full its
	// prefix is. A pipeline thus moves at the pace of its next stage, and does not fill the reserve.
	handOffBytes = 256 << 10
)

const (
	// failurePercent is the share of a quota that records of failures may fill. It is above limitPercent, so that they
	// have room while producers keep a queue at that limit.
	failurePercent = 92

	// Beyond its limit, a record is admitted while the keys below [Record.Prefixes] hold little. So a few failures are
	// stored as usual when other data has filled the quota. See [Kind.allowance].
	fewLettersBytes = 32 << 10
	smallQueueBytes = 128 << 10
	progressBytes   = 256 << 10
	// Dead letters may also hold a quarter of what is free, up to manyLettersBytes, which a consumer reads to measure them.
	// In the store that ends at drainingPercent: at ceilingPercent all producers and pipelines stop.
	manyLettersBytes = 2 << 20

	// A Latchkey server's reserve is 1/reserveShare of a quota, and at least reserveFloorBytes. Handlers' transactions
	// may use half of it.
	reserveShare      = 10
	reserveFloorBytes = 4 << 20
)

// isStore reports whether q is the store's quota, which has no prefix.
func isStore(q client.Quota) bool { return q.Prefix == "" }

// share returns a percentage of a quota, in bytes.
func share(q client.Quota, percent int64) int64 { return q.Limit / 100 * percent }

func reserve(q client.Quota) int64 { return max(q.Limit/reserveShare, reserveFloorBytes) }

// lowered reports whether q was certainly set below its usage, at which its reserve then begins. A client cannot tell
// how much of that reserve is left.
func lowered(q client.Quota) bool { return q.Used-q.Limit > reserve(q) }
