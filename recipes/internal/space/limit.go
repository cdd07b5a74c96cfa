package space

import "github.com/latchkey-go/latchkey/client"

// A Latchkey server's reserve is 1/reserveShare of a quota, and at least reserveFloorBytes.
const (
	reserveShare      = 10
	reserveFloorBytes = 4 << 20
)

// limit is a level of usage, relative to a quota. It is either a percentage of the quota, or the whole quota plus a
// fraction of the reserve above the quota. rules.go has the limit of each kind of write.
type limit struct {
	percent                int64 // of the quota; zero for a limit in the reserve
	numerator, denominator int64 // the fraction of the reserve
}

// percent returns the limit at n % of a quota.
func percent(n int64) limit { return limit{percent: n} }

// quotaPlusReserve returns the limit at a whole quota plus a fraction of its reserve. For a quota of 100 MiB, whose
// reserve is 10 MiB, quotaPlusReserve(1, 4) is at 102.5 MiB.
func quotaPlusReserve(numerator, denominator int64) limit {
	return limit{numerator: numerator, denominator: denominator}
}

// covers reports whether a usage, in bytes, is at or below the limit for q.
func (l limit) covers(q client.Quota, usage int64) bool {
	if l.percent != 0 {
		return usage <= share(q, l.percent)
	}
	aboveQuota := usage - q.Limit // adding the reserve to a huge quota instead could overflow
	return aboveQuota <= reserve(q)/l.denominator*l.numerator
}

// share returns a percentage of a quota, in bytes.
func share(q client.Quota, percentage int64) int64 { return q.Limit / 100 * percentage }

// reserve returns the size of the reserve above a quota, in bytes.
func reserve(q client.Quota) int64 { return max(q.Limit/reserveShare, reserveFloorBytes) }

// isStore reports whether q is the store's quota, which has no prefix.
func isStore(q client.Quota) bool { return q.Prefix == "" }
