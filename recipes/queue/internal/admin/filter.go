package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Filter selects jobs. Package queue documents the fields.
type Filter struct {
	State, Group, After string
	Tenant, Unique      string
	Limit               int
	Error               string
	Since, Until        time.Time
}

var (
	storedStates   = []string{Ready, Delayed, Running, Dead}
	finishedStates = []string{schema.Succeeded, schema.Canceled, schema.Replaced, schema.Expired, Finished}
)

// isFinished reports whether a filter's state selects jobs of the record.
func isFinished(state string) bool { return slices.Contains(finishedStates, state) }

// checkStored returns an error unless the filter selects items or dead letters, in the order of their keys.
func (f Filter) checkStored() error {
	if f.State != "" && !slices.Contains(storedStates, f.State) {
		known := strings.Join(slices.Concat(storedStates, finishedStates), ", ")
		return fmt.Errorf("%w: unknown state %q; use one of %s", store.ErrOption, f.State, known)
	}
	if _, newestFirst := revisionIn(f.After); newestFirst { // it sorts before all keys, so it would select every job
		return fmt.Errorf("%w: the cursor %q is from a listing that has the newest job first", store.ErrOption, f.After)
	}
	return nil
}

// matches reports whether the filter selects a job, apart from its Limit and After. The jobs of a chunk match together.
func (f Filter) matches(j Job) bool {
	switch {
	case f.State != "" && f.State != Finished && f.State != j.State:
		return false
	case f.Group != "" && f.Group != j.Group:
		return false
	case f.Tenant != "" && f.Tenant != j.Tenant:
		return false
	case f.Unique != "" && !hasKey(j.Item, f.Unique):
		return false
	case !strings.Contains(j.LastError, f.Error):
		return false
	}
	return f.covers(cmp.Or(j.Ended, j.Died, j.Enqueued))
}

// hasKey reports whether an item was enqueued with a unique key. Its text decides only if it has no hash, because the text of a
// long key is cut, and a worker may have dropped it.
func hasKey(it *schema.Item, key string) bool {
	if hash := cmp.Or(it.Unique, it.KeyHash); hash != "" {
		return hash == store.Hash(key)
	}
	return it.KeyText == key
}

// isReached reports whether so many jobs use up the filter's limit.
func (f Filter) isReached(jobs int) bool { return f.Limit > 0 && jobs >= f.Limit }

// covers reports whether any part of a millisecond since 1970 is in the filter's period. Jobs have no finer times.
func (f Filter) covers(ms int64) bool {
	start := time.UnixMilli(ms)
	if !f.Until.IsZero() && !start.Before(f.Until) {
		return false
	}
	return start.Add(time.Millisecond).After(f.Since)
}
