package render

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/errclass"
)

// origin is the cluster from which the file is rendered.
type origin struct {
	ID       string    // from Client.ClusterID; empty if it is not known
	Replaced time.Time `json:",omitzero"` // when this cluster was found in the place of another; zero after the hold

	checked bool   // by this process
	epoch   uint64 // of the client, at that check
}

// originFile passes the origin on to the next process.
func (f *file) originFile() *file { return f.companion(".cluster") }

// recall reads what an earlier process has saved. Without that, the first cluster is taken as it is.
func (o *origin) recall(f *file) {
	if saved, err := os.ReadFile(f.originFile().path); err == nil {
		_ = json.Unmarshal(saved, o) // a file that is damaged is replaced
	}
}

func (o *origin) save(ctx context.Context, f *file) error {
	saved, err := json.Marshal(o)
	if err == nil {
		_, err = f.originFile().replace(ctx, saved)
	}
	return err
}

// check notices a cluster that is new or restored. It must follow the reads that it vouches for.
func (o *origin) check(ctx context.Context, c *client.Client) error {
	if o.checked && c.Epoch() == o.epoch {
		return nil
	}
	epoch := c.Epoch()
	id, err := c.ClusterID(ctx)
	if errclass.Retryable.Has(err) || errors.Is(err, context.Canceled) { // after any other error, only this process can notice a change
		return err
	}
	// The id gets longer when a cluster is upgraded, and shorter behind a proxy.
	if same := strings.HasPrefix(id, o.ID) || strings.HasPrefix(o.ID, id); o.checked || !same {
		o.Replaced = time.Now()
	}
	o.ID = id
	o.checked = true
	o.epoch = epoch
	return nil
}
