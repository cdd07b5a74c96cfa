package maintenance

import "time"

// refusalLogInterval is the least time between two lines about refused writes.
const refusalLogInterval = time.Minute

// refusalLog describes the last line about refused writes.
type refusalLog struct {
	count int64 // state.Counts.QuotaRefusals
	at    time.Time
}

// logRefusals reports the writes that the quotas of prefixes have refused. They raise no alarm, and etcd's clients do not
// show which prefix is full.
func (q *Quota) logRefusals(now time.Time) {
	counts := q.cfg.Store.Totals().Counts
	if counts.QuotaRefusals < q.logged.count { // an installed checkpoint has reset the counts
		q.logged.count = 0
	}
	unlogged := counts.QuotaRefusals - q.logged.count
	if unlogged == 0 || now.Sub(q.logged.at) < refusalLogInterval {
		return
	}
	last := counts.LastRefusing
	q.cfg.Logger.Warn("refused a write past the quota of a prefix; see latchkey quota list",
		"prefix", last.Prefix, "used", last.Used, "limit", last.Limit, "suppressed", unlogged-1)
	q.logged = refusalLog{count: counts.QuotaRefusals, at: now}
}
