package admin

import (
	"cmp"
	"context"
	"fmt"
	"iter"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// claim is an entry of a journal.
type claim struct {
	schema.Entry
	journal    string
	journalMod int64
	running    int // jobs, as far as Stats can tell
}

func (c *claim) state(now int64) string {
	if !c.Parked && !schema.IsParked(c.journal) {
		return Running
	}
	return stateAt(c.due(), now)
}

// due returns when the job may run, in ms since 1970; 0 if it never had to wait.
func (c *claim) due() int64 { return cmp.Or(c.NotBefore, schema.DueTime(c.Key)) }

// readClaims returns the entries of the journals below a prefix, by the keys of their items. An entry may outlive its item.
func readClaims(ctx context.Context, r *store.Reader, prefix string) (map[string]*claim, error) {
	return claimsIn(r.Values(ctx, store.Below(prefix)))
}

// claimsIn is readClaims for a scan of journals.
func claimsIn(journals iter.Seq2[client.KV, error]) (map[string]*claim, error) {
	claims := make(map[string]*claim)
	for kv, err := range journals {
		if err != nil {
			return nil, err
		}
		entries, err := schema.DecodeJournal(kv.Value)
		if err != nil {
			return nil, fmt.Errorf("journal %q: %w", kv.Key, err)
		}
		for _, e := range entries {
			if other := claims[e.Key]; other == nil || other.Create <= e.Create {
				claims[e.Key] = &claim{Entry: e, journal: kv.Key, journalMod: int64(kv.ModRevision)}
			}
		}
	}
	return claims, nil
}
