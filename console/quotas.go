package console

import "github.com/latchkey-go/latchkey/client"

// The shares of a prefix's limit, in percent, from which the overview warns, and from which producers stop.
const (
	prefixWarning  = 100 * quotaWarning
	prefixCritical = 90
)

// quotaRow is the quota of a prefix.
type quotaRow struct {
	client.Quota
	Percent int64
	Level   level // note while it has room
}

// QuotaRows returns the quotas by prefix.
func (c clusterPage) QuotaRows() []quotaRow {
	rows := make([]quotaRow, len(c.Quotas))
	for i, q := range c.Quotas {
		row := quotaRow{Quota: q, Percent: 100 * q.Used / max(q.Limit, 1), Level: note}
		switch {
		case row.Percent >= prefixCritical:
			row.Level = critical
		case row.Percent >= prefixWarning:
			row.Level = warning
		}
		rows[i] = row
	}
	return rows
}

// addQuotas reports the prefixes that are near their limits.
func (r *report) addQuotas(c clusterPage) {
	page := link("cluster") + "#quotas"
	if c.QuotasErr != nil {
		r.explain(unseen, runbookNotSeen, subject{"Quotas of prefixes", page}, c.QuotasErr.Error(), "cannot be read")
	}
	for _, q := range c.QuotaRows() {
		if q.Level != note {
			r.add(q.Level, runbookPrefixFull, subject{"Prefix " + q.Prefix, page},
				"uses %d%% of its quota of %s, and producers stop at %d%%: delete keys there or raise its quota", q.Percent, size(q.Limit), prefixCritical)
		}
	}
}
