package admin

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/latchkey-go/latchkey/internal/keyrange"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file chooses probes: reads behind the first page of a shard's lines. Held tenants have the longest lines, so they
// can fill every page, and hide another tenant's old backlog. A probe begins and ends between the held tenants.

// hashEnd is above all hashes of tenants, as numbers.
const hashEnd = 1 << (4 * schema.TenantDigits)

// hashSpan is the tenants whose hashes, as numbers, are from first to last.
type hashSpan struct{ first, last uint64 }

// below returns the range of the tenants' lines below a prefix.
func (s hashSpan) below(prefix string) store.Range {
	key := func(hash uint64) string { return fmt.Sprintf("%s%0*x", prefix, schema.TenantDigits, hash) }
	return store.Range{From: key(s.first), End: keyrange.PrefixEnd(key(s.last))}
}

// chooseProbes returns up to limit ranges. Each span of tenants gets a probe before any gets a second, because the backlog
// of a tenant without limits is in all shards.
func chooseProbes(h *holds, pages []linePage, limit int) (probes []store.Range) {
	pages = slices.DeleteFunc(slices.Clone(pages), func(p linePage) bool { return p.lastLine() == "" })
	spans := spansNotHeld(h)
	for round := range pages {
		for i, span := range spans {
			page := pages[(round+i)%len(pages)]
			keys := span.below(page.prefix)
			keys.From = max(keys.From, keyrange.PrefixEnd(page.lastLine()))
			if keys.From < keys.End {
				probes = append(probes, keys)
			}
			if len(probes) == limit {
				return probes
			}
		}
	}
	return probes
}

// spansNotHeld returns the tenants that may not be held, the most promising spans first.
func spansNotHeld(h *holds) (spans []hashSpan) {
	config := h.fleet.config
	if config.Limits != (schema.TenantLimits{}) {
		for _, tenant := range slices.Sorted(maps.Keys(config.OwnLimits)) {
			if hash, ok := hashNumber(tenant); ok && !config.IsLimited(tenant) && !h.isHeldAtAnyRate(tenant) {
				spans = append(spans, hashSpan{first: hash, last: hash})
			}
		}
		if h.hasFreeSlot { // all others are held
			return spans
		}
	}
	return append(spans, gapsBetween(heldHashes(h))...)
}

// heldHashes returns the tenants that the settings or the claims name and that are held, in order.
func heldHashes(h *holds) (hashes []uint64) {
	named := slices.Collect(maps.Keys(h.fleet.pausedTenants))
	named = slices.AppendSeq(named, maps.Keys(h.fleet.config.OwnLimits))
	named = slices.AppendSeq(named, maps.Keys(h.claimed))
	for _, tenant := range named {
		if hash, ok := hashNumber(tenant); ok && h.isHeldAtAnyRate(tenant) {
			hashes = append(hashes, hash)
		}
	}
	slices.Sort(hashes)
	return hashes
}

// gapsBetween returns the spans around some sorted hashes, the widest first.
func gapsBetween(hashes []uint64) (gaps []hashSpan) {
	var next uint64
	for _, hash := range append(hashes, hashEnd) {
		if hash > next {
			gaps = append(gaps, hashSpan{first: next, last: hash - 1})
		}
		next = hash + 1
	}
	slices.SortStableFunc(gaps, func(a, b hashSpan) int { return cmp.Compare(b.last-b.first, a.last-a.first) })
	return gaps
}

func hashNumber(tenant string) (_ uint64, ok bool) {
	hash, err := strconv.ParseUint(tenant, 16, 4*schema.TenantDigits)
	return hash, err == nil
}
