package demo

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// export is a long job, which reports its progress and has a result.
type export struct {
	Table string `json:"table"`
	Rows  int    `json:"rows"`
}

type exportProgress struct {
	Done  int `json:"done"`
	Total int `json:"total"`
}

func openExports(ctx context.Context, c *client.Client) (*queue.Queue[export], error) {
	return queue.Open[export](ctx, c, "exports", queue.WithShards(1))
}

// requestExports keeps one export of each table in the queue.
func (h host) requestExports(ctx context.Context) error {
	q, err := openExports(ctx, h.Client)
	if err != nil {
		return err
	}
	if err := q.KeepFinished(ctx, keptFor, keptJobs); err != nil {
		return err
	}
	for {
		for _, e := range []export{{"orders", 1_800_000}, {"customers", 8_000}, {"refunds", 1_000}} {
			_, err := q.Enqueue(ctx, e, queue.Unique("export/"+e.Table))
			if err != nil && !errors.Is(err, queue.ErrDuplicate) {
				return err
			}
		}
		if !backoff.Sleep(ctx, 5*time.Second) {
			return nil
		}
	}
}

func (h host) runExports(ctx context.Context) error {
	q, err := openExports(ctx, h.Client)
	if err != nil {
		return err
	}
	return q.Run(ctx, writeExport, queue.WithConcurrency(3), queue.WithDrainTimeout(time.Millisecond))
}

func writeExport(ctx context.Context, j *queue.Job[export]) error {
	const rowsPerStep = 500
	for done := 0; done < j.Value.Rows; done += rowsPerStep {
		if err := j.SetProgress(exportProgress{Done: done, Total: j.Value.Rows}); err != nil {
			return err
		}
		work(ctx, 500*time.Millisecond)
		if err := ctx.Err(); err != nil {
			return err
		}
	}
	return j.SetResult(map[string]string{"file": "exports/" + j.Value.Table + ".csv"})
}
