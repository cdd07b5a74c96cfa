package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/clientutil/sharedread"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// This file estimates the items of tenants, with a number of requests that does not depend on the tenants:
//
//  1. Two pages of each shard have the first keys and the count of its lines without due times, and of those with them.
//     The same requests check the tenants' claims.
//  2. One request looks behind the pages for tenants that are not held (see lineprobes.go), counts the lines that have
//     claims or in which a page ends, and reads the buckets that matter.
//
// So the items without due times are counted exactly. Those with due times that neither step has seen are divided into
// ready and delayed ones in the ratio of the others.

const (
	// shardsPerRequest is how many shards' pages are read at once. That leaves room for the checks of claims.
	shardsPerRequest = 32
	// linePageKeys is the length of a page. It grows by a key for each paused tenant, up to linePageKeysMax.
	linePageKeys    = 16
	linePageKeysMax = 512
	// journalsPerPage is so large that a fleet's journals take one request, over however many shards its claims spread.
	journalsPerPage = 4096

	// The shares of the second request. The lines in which pages end get the rest.
	probesMax       = 48
	claimedLinesMax = 16
	bucketsMax      = 20
)

// linePage is the start of a shard's lines of one kind.
type linePage struct {
	prefix string // schema.ReadyLinesOf or schema.DueLinesOf
	*client.GetResult
}

// lastLine returns the line in which the page ends, or "" if the page has all keys.
func (p linePage) lastLine() string {
	if !p.More {
		return ""
	}
	return schema.LineOf(p.KVs[len(p.KVs)-1].Key)
}

// lineSampler reads a sample of the lines for a view.
type lineSampler struct {
	view    *view
	pages   []linePage
	seen    map[string]client.KV // the keys that pages and probes have shown
	counted map[string]*line     // by their prefixes
}

// readViewWithSample is like readViewWithLines, but reads a sample of the lines.
func readViewWithSample(ctx context.Context, from source) (*view, error) {
	v, err := readFleetView(ctx, from)
	if err != nil {
		return nil, err
	}
	if !v.fleet.config.HasTenants() {
		return v, v.readClaims(ctx)
	}
	s := lineSampler{view: v, seen: make(map[string]client.KV), counted: make(map[string]*line)}
	if err := s.readClaimsAndPages(ctx); err != nil {
		return nil, err
	}
	if err := s.readChosenLines(ctx); err != nil {
		return nil, err
	}
	s.extrapolate()
	return v, nil
}

// readClaimsAndPages is the first step. It checks the claims at the revision of their journals if possible: otherwise the
// jobs that end meanwhile would make busy workers look idle.
func (s *lineSampler) readClaimsAndPages(ctx context.Context) error {
	v := s.view
	journals := v.reader.Pages(ctx, store.Below(schema.ClaimPrefix), journalsPerPage)
	claims, err := claimsIn(journals)
	if err != nil {
		return err
	}
	var ofTenants []*claim
	var others []string
	for key, c := range claims {
		if schema.TenantOf(key) != "" {
			ofTenants = append(ofTenants, c)
		} else {
			others = append(others, key)
		}
	}
	if err := dropEndedClaims(ctx, v.source, claims, others); err != nil {
		return err
	}
	slices.SortFunc(ofTenants, byAge) // the oldest are the likeliest to have ended
	ended, err := s.readPages(ctx, ofTenants, v.reader.LastRevision)
	if errors.Is(err, client.ErrCompacted) {
		ended, err = s.readPages(ctx, ofTenants, 0)
	}
	if err != nil {
		return err
	}
	for _, c := range ended {
		delete(claims, c.Key)
	}
	v.setClaims(claims)
	return nil
}

// readPages reads the pages. It also checks as many claims as its requests have room for, at a revision, and returns
// those whose items are gone.
func (s *lineSampler) readPages(ctx context.Context, claims []*claim, rev client.Revision) (ended []*claim, _ error) {
	v := s.view
	s.pages = nil
	length := min(linePageKeys+len(v.fleet.pausedTenants), linePageKeysMax)
	for shards := range slices.Chunk(v.fleet.config.All(), shardsPerRequest) {
		var reads batch
		for _, shard := range shards {
			for _, prefix := range []string{schema.ReadyLinesOf(shard), schema.DueLinesOf(shard)} {
				reads.add(v.firstKeys(store.Below(prefix), length), func(page *client.GetResult) {
					s.pages = append(s.pages, linePage{prefix: prefix, GetResult: page})
					s.note(page)
				})
			}
		}
		checked := min(len(claims), reads.room())
		for _, c := range claims[:checked] {
			reads.add(sharedread.Key(c.Key, client.KeysOnly(), client.AtRevision(rev)), func(item *client.GetResult) {
				if !c.isOf(item) {
					ended = append(ended, c)
				}
			})
		}
		claims = claims[checked:]
		if err := reads.send(ctx, v.client); err != nil {
			return nil, err
		}
	}
	v.tenants.estimated = len(claims) > 0
	return ended, nil
}

// note remembers the keys of a page or a probe.
func (s *lineSampler) note(page *client.GetResult) {
	for _, kv := range page.KVs {
		if schema.LineOf(kv.Key) != "" {
			s.seen[kv.Key] = kv
		}
	}
}

// readChosenLines is the second step. Its request also counts the dead letters, so the step adds none to those of Stats.
func (s *lineSampler) readChosenLines(ctx context.Context) error {
	v := s.view
	var reads batch
	reads.add(sharedread.Prefix(schema.DeadPrefix, client.CountOnly()), func(res *client.GetResult) {
		v.dead = new(int(res.Count))
	})
	for _, keys := range chooseProbes(v.holds, s.pages, probesMax) {
		reads.add(v.firstKeys(keys, linePageKeys), s.note)
	}

	claims := claimsByLine(v)
	count := func(prefix string) {
		if prefix != "" && s.counted[prefix] == nil && reads.room() >= readsPerLine {
			s.counted[prefix] = &line{prefix: prefix}
			s.counted[prefix].addCount(&reads, v, claims[prefix])
		}
	}
	for _, c := range v.claimsByAge {
		if len(s.counted) < claimedLinesMax {
			count(schema.LineOf(c.Key))
		}
	}
	s.addBuckets(&reads)
	for _, page := range s.pages {
		if last := page.lastLine(); schema.IsDue(last) {
			count(last)
		}
	}
	return reads.send(ctx, v.client)
}

// addBuckets adds the buckets of the tenants whose lines are counted, and then of those with the oldest ready items.
func (s *lineSampler) addBuckets(reads *batch) {
	v := s.view
	keys := slices.Sorted(maps.Keys(s.counted))
	byCreation := func(a, b client.KV) int {
		return cmp.Or(cmp.Compare(a.CreateRevision, b.CreateRevision), cmp.Compare(a.Key, b.Key))
	}
	for _, kv := range slices.SortedFunc(maps.Values(s.seen), byCreation) {
		if schema.DueTime(kv.Key) <= v.now {
			keys = append(keys, kv.Key)
		}
	}
	for _, key := range keys {
		if tenant := schema.TenantOf(key); len(v.holds.buckets) < bucketsMax && v.holds.dependsOnBucket(tenant) {
			v.holds.addBucket(reads, tenant, v.atRevision())
		}
	}
}

// extrapolate sets the view's lines and sums.
func (s *lineSampler) extrapolate() {
	items := &s.view.tenants
	items.lines = s.knownLines()
	withDueTime := 0
	for _, page := range s.pages {
		if page.Count > 0 && schema.IsDue(page.KVs[0].Key) {
			withDueTime += int(page.Count)
		} else {
			items.ready += int(page.Count)
		}
	}
	var due, notDue int
	for _, l := range items.lines {
		if schema.IsDue(l.prefix) {
			due += l.ready
			notDue += l.delayed
		}
	}
	unseen := max(0, withDueTime-due-notDue) // the second step can see more than the first has counted
	unseenDue := int(math.Round(float64(unseen) * float64(due) / float64(max(1, due+notDue))))
	items.ready += due + unseenDue
	items.delayed = notDue + unseen - unseenDue
	items.estimated = items.estimated || unseen > 0
}

// knownLines returns the lines that were counted, and the other lines as far as their keys were seen.
func (s *lineSampler) knownLines() []*line {
	lines := make(map[string]*line)
	byKey := func(a, b client.KV) int { return cmp.Compare(a.Key, b.Key) }
	for _, l := range linesOf(slices.SortedFunc(maps.Values(s.seen), byKey), s.view.now) {
		lines[l.prefix] = l
	}
	maps.Copy(lines, s.counted)
	return slices.SortedFunc(maps.Values(lines), func(a, b *line) int { return cmp.Compare(a.prefix, b.prefix) })
}
