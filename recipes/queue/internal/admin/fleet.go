package admin

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/store"
)

// Worker is a member of the fleet.
type Worker struct {
	store.WorkerInfo
	ID     string
	Shards int
}

// readFleet reads the configuration, the pause and the workers.
func (c *census) readFleet(ctx context.Context) error {
	owned := make(map[string]int)
	for kv, err := range c.reader.Values(ctx, store.Below(schema.ManagePrefix)) {
		switch {
		case kv.Key == schema.ConfigKey:
			c.Config, err = store.ParseConfig(store.KV(kv))
		case kv.Key == schema.PauseKey:
			c.Paused = true
		case strings.HasPrefix(kv.Key, schema.TokenPrefix): // which sort before the workers
			owned[schema.ParseToken(store.KV(kv)).Worker]++
		case strings.HasPrefix(kv.Key, schema.WorkerPrefix):
			w := Worker{ID: schema.Record(kv.Key), Shards: owned[schema.Record(kv.Key)]}
			_ = json.Unmarshal(kv.Value, &w.WorkerInfo) // only for display
			c.Workers = append(c.Workers, w)
		}
		if err != nil {
			return err
		}
	}
	if c.Config.Shards == 0 {
		return store.ErrNoQueue
	}
	return nil
}
