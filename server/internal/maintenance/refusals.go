package maintenance

import (
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// refusalLogInterval is the least time between two lines about refused writes.
const refusalLogInterval = time.Minute

// refusalLog limits the lines about refused writes.
type refusalLog struct {
	count    int64 // state.Counts.QuotaRefusals at the last line
	throttle loglimit.Throttle
}

// logRefusals reports the writes that the quotas of prefixes have refused. They raise no alarm, and etcd's clients do not
// show which prefix is full.
func (q *Quota) logRefusals(now time.Time) {
	counts := q.cfg.Store.Totals().Counts
	if counts.QuotaRefusals < q.logged.count { // an installed checkpoint has reset the counts
		q.logged.count = 0
	}
	unlogged := counts.QuotaRefusals - q.logged.count
	if unlogged == 0 || !q.logged.throttle.Allow(now, refusalLogInterval) {
		return
	}
	last := counts.LastRefusing
	q.cfg.Logger.Warn("refused a write past the quota of a prefix; see latchkey quota list",
		"prefix", last.Prefix, "used", last.Used, "limit", last.Limit, "suppressed", unlogged-1)
	q.logged.count = counts.QuotaRefusals
}
