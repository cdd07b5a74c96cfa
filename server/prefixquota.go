package server

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/latchkey-go/latchkey/server/internal/state"
	"github.com/latchkey-go/latchkey/server/internal/web"
)

// Quotas implements rpc.QuotaBackend.
func (s *server) Quotas() []state.Quota { return s.store.Quotas() }

func (s *server) collectQuotas(e web.Emitter) {
	for _, q := range s.store.Quotas() {
		label := prefixLabel(q.Prefix)
		e.Gauge("latchkey_prefix_quota_used_bytes", "What counts against the quota of a prefix.", float64(q.Used), "prefix", label)
		e.Gauge("latchkey_prefix_quota_limit_bytes", "Quota of a prefix.", float64(q.Limit), "prefix", label)
	}
	refusals := s.store.Totals().Counts.QuotaRefusals
	e.Counter("latchkey_prefix_quota_refusals_total", "Writes in the cluster that the quota of a prefix refused.", float64(refusals))
}

// prefixLabel returns a label value of its own for each prefix. One that is not UTF-8, or two that are equal, would fail the scrape.
func prefixLabel(prefix string) string {
	if utf8.ValidString(prefix) && !strings.HasPrefix(prefix, `"`) {
		return prefix
	}
	return strconv.Quote(prefix)
}
