// Keyedworker is a worker of the queue "keyed". TestReleasedWorkersDropReplacedJobs builds it against each release, so it
// uses only the API of 0.1.0.
//
//	keyedworker ENDPOINT...
//
// Its handler writes "started/<job>" at once, and "done/<job>" in the job's transaction. If the job begins with "running",
// the handler succeeds only when its context has ended.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func main() {
	ctx := context.Background()
	c, err := client.New(client.Config{Endpoints: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	q, err := queue.Open[string](ctx, c, "keyed")
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal("the worker has ended: ", q.Run(ctx, func(jobCtx context.Context, j *queue.Job[string]) error {
		j.Tx().Put("done/"+j.Value, nil)
		if _, err := c.Put(ctx, "started/"+j.Value, nil); err != nil {
			return err
		}
		if strings.HasPrefix(j.Value, "running") {
			<-jobCtx.Done()
		}
		return nil
	}))
}
