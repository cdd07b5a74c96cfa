package state

import (
	"slices"
	"sort"
	"strings"
)

// noQuota is the index of no row of a quotaTable.
const noQuota = -1

// quotaTable finds the quotas of a key, and keeps their usage. Prefixes may nest; a key counts for each of its prefixes.
type quotaTable struct {
	rows    []Quota // ascending by prefix
	parents []int   // of each row, the row with the longest prefix of its prefix, or noQuota
	changed bool    // a stored field has changed since the last TakeChanges
}

// find returns the index of the row of exactly this prefix, or where that would be.
func (t *quotaTable) find(prefix string) (int, bool) {
	return sort.Find(len(t.rows), func(i int) int { return strings.Compare(prefix, t.rows[i].Prefix) })
}

// innermost returns the row with the longest prefix of key, or noQuota. The key's other quotas are that row's ancestors.
func (t *quotaTable) innermost(key string) int {
	above := sort.Search(len(t.rows), func(i int) bool { return t.rows[i].Prefix > key })
	return t.enclosing(above-1, key)
}

// enclosing is innermost among the rows up to last, none of which is above key. Whatever lies between a prefix of key and key
// has that prefix too, so only last and its ancestors can match.
func (t *quotaTable) enclosing(last int, key string) int {
	i := last
	for i != noQuota && !strings.HasPrefix(key, t.rows[i].Prefix) {
		i = t.parents[i]
	}
	return i
}

// link computes the parents.
func (t *quotaTable) link() {
	t.parents = make([]int, len(t.rows))
	for i, q := range t.rows {
		t.parents[i] = t.enclosing(i-1, q.Prefix)
	}
}

func (t *quotaTable) set(q Quota) {
	t.changed = true
	i, found := t.find(q.Prefix)
	if found {
		t.rows[i] = q
		return
	}
	t.rows = slices.Insert(t.rows, i, q)
	t.link()
}

func (t *quotaTable) remove(i int) {
	t.changed = true
	t.rows = slices.Delete(t.rows, i, i+1)
	t.link()
}

// charge adds n, which may be negative, to the usage of each quota of key.
func (t *quotaTable) charge(key string, n int64) {
	if n == 0 {
		return
	}
	for i := t.innermost(key); i != noQuota; i = t.parents[i] {
		q := &t.rows[i]
		q.Used += n
		if q.Excess > 0 && q.Used <= q.Limit {
			q.Excess = 0
			t.changed = true
		}
	}
}

// restartReserves lets each reserve begin at the present usage, as if the limit had just been set.
func (t *quotaTable) restartReserves() {
	for _, q := range t.rows {
		q.Excess = max(0, q.Used-q.Limit)
		t.set(q)
	}
}

// take returns a copy of all rows if they have changed since the last call, or else nil.
func (t *quotaTable) take() *[]Quota {
	if !t.changed {
		return nil
	}
	t.changed = false
	return new(slices.Clone(t.rows))
}

// digest adds nothing for an empty table, so members that know no quotas have the same fingerprint.
func (t *quotaTable) digest(d *digester) {
	for _, q := range t.rows {
		d.text(q.Prefix)
		d.numbers(q.Limit, q.Excess, q.Used)
	}
}
