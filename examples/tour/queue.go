package main

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// invoice is a job. It is stored as JSON.
type invoice struct {
	Number int
}

// submitInvoice returns once the job is durable. The job is added once, even if a response is lost.
func submitInvoice(ctx context.Context, c *client.Client, in invoice) error {
	q, err := queue.Open[invoice](ctx, c, "invoices") // cheap enough for every call
	if err != nil {
		return err
	}
	_, err = q.Enqueue(ctx, in)
	return err
}

// bookInvoices runs jobs until ctx ends. All workers that call it share the queue.
func bookInvoices(ctx context.Context, c *client.Client, worker string) error {
	q, err := queue.Open[invoice](ctx, c, "invoices")
	if err != nil {
		return err
	}
	return q.Run(ctx, func(_ context.Context, j *queue.Job[invoice]) error {
		// A handler can run twice, but its transaction commits once, with the job's completion.
		j.Tx().Put(fmt.Sprintf("shop/booked/%d", j.Value.Number), []byte(worker))
		return nil // an error retries the job
	})
}
