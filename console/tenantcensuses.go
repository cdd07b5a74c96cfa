package console

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/memo"
)

const (
	// censusIdle is how long a census is kept after the last rendering of its page.
	censusIdle = 10 * time.Minute
	// censusAge is so long that no census in use expires.
	censusAge = 100 * 365 * 24 * time.Hour
)

// tenantCensuses keeps a visitor's last census of each queue's tenants. A census costs reads for each tenant, so an update
// of the page never repeats it, not even after an error. The zero value is empty.
type tenantCensuses struct {
	mu   sync.Mutex // protects kept, and the field used of its values
	kept map[censusKey]*keptCensus
}

// censusKey tells a queue from an earlier one of the same name.
type censusKey struct {
	epoch   uint64
	created client.Revision
	queue   string
}

type keptCensus struct {
	value memo.Value[tenantCensus]
	used  time.Time
}

// get returns the census of a queue, and calls take if there is none. The error is that of ctx.
func (cs *tenantCensuses) get(ctx context.Context, key censusKey, take func() tenantCensus) (tenantCensus, error) {
	return cs.use(key).Get(ctx, censusAge, func() (tenantCensus, error) { return take(), nil })
}

func (cs *tenantCensuses) use(key censusKey) *memo.Value[tenantCensus] {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.kept == nil {
		cs.kept = make(map[censusKey]*keptCensus)
	}
	if cs.kept[key] == nil {
		cs.kept[key] = &keptCensus{}
	}
	cs.kept[key].used = time.Now()
	return &cs.kept[key].value
}

func (cs *tenantCensuses) forget(queue string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	maps.DeleteFunc(cs.kept, func(key censusKey, _ *keptCensus) bool { return key.queue == queue })
}

func (cs *tenantCensuses) prune() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	maps.DeleteFunc(cs.kept, func(_ censusKey, c *keptCensus) bool { return time.Since(c.used) > censusIdle })
}
