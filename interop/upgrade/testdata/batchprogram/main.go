// Batchprogram makes one call on the set of batches "imports", whose jobs are in the queue "rows". The tests build it
// against this tree and the last release.
//
//	batchprogram ENDPOINT NAMESPACE run|work
//	batchprogram ENDPOINT NAMESPACE start|cancel|wait ID [ROW...]
//
// run and work last until the standard input is closed. A follow-up writes its outcome to the key "followed/<ID>". A job
// writes the key "done/<ROW>", but dies if its row starts with "bad" and there is no key "repaired".
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3], os.Args[4:]); err != nil {
		log.Fatal(err)
	}
}

func run(endpoint, namespace, command string, args []string) error {
	ctx := context.Background()
	c, err := client.New(client.Config{Endpoints: []string{endpoint}, Namespace: namespace})
	if err != nil {
		return err
	}
	defer c.Close()
	rows, err := queue.Open[string](ctx, c, "rows")
	if err != nil {
		return err
	}
	set, err := batch.Open[string](ctx, c, "imports")
	if err != nil {
		return err
	}
	switch command {
	case "run":
		return set.Run(untilInputEnds(), batch.FollowUp[string]{OnSuccess: record("success"), OnFailure: record("failure")})
	case "work":
		return rows.Run(untilInputEnds(), importRow)
	case "start":
		return set.Start(ctx, args[0], "data", func(b *batch.Batch) error { return addRows(ctx, b, rows, args[1:]) })
	case "cancel":
		return set.Cancel(ctx, args[0])
	case "wait":
		_, err := set.Wait(ctx, args[0])
		if errors.Is(err, batch.ErrFailed) {
			return nil
		}
		return err
	}
	return fmt.Errorf("unknown command %q", command)
}

func untilInputEnds() context.Context {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	return ctx
}

func addRows(ctx context.Context, b *batch.Batch, q *queue.Queue[string], rows []string) error {
	for _, row := range rows {
		if err := batch.Add(ctx, b, q, row, row); err != nil {
			return err
		}
	}
	return nil
}

func importRow(_ context.Context, j *queue.Job[string]) error {
	if strings.HasPrefix(j.Value, "bad") {
		_, err := j.Tx().Get("repaired")
		if errors.Is(err, client.ErrNotFound) {
			return queue.Discard(errors.New("the row is bad"))
		}
		if err != nil {
			return err
		}
	}
	j.Tx().Put("done/"+j.Value, nil)
	return nil
}

func record(outcome string) queue.Handler[batch.Ended[string]] {
	return func(_ context.Context, j *queue.Job[batch.Ended[string]]) error {
		ended := j.Value
		j.Tx().Put("followed/"+ended.ID, fmt.Appendf(nil, "%s of %s: %d succeeded, %d failed", outcome, ended.Data, ended.Succeeded, ended.Failed))
		return nil
	}
}
