package agent

import (
	"context"
	"net/http"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// add enqueues the jobs of a combined request, all or none.
func (a *Agent) add(r *request, o *order) error {
	items := make([]queue.Item[[]byte], len(o.Jobs))
	for i := range o.Jobs {
		var err error
		if items[i], err = o.Jobs[i].item(r.Context()); err != nil {
			return err
		}
	}
	ids, err := a.enqueueCombined(r.Context(), r.name, o.Caller, o.Number, items)
	if err != nil {
		return err
	}
	return r.write(http.StatusCreated, "", bulkField("ids", encode(ids)))
}

func (in *input) item(ctx context.Context) (item queue.Item[[]byte], err error) {
	if in.Query == "" { // most jobs, which need no request
		item.Value, err = in.body()
		return item, err
	}
	r, err := in.request(ctx, combinedParams)
	if err != nil {
		return item, err
	}
	item.Value = r.body
	item.Opts, err = r.jobOptions()
	return item, err
}
