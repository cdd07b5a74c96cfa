// Groupprogram is a service of release 0.8.0 that limits each customer's jobs in the queue "exports" with WithGroupLimit.
// It builds only against that release.
//
//	groupprogram ENDPOINT produce
//	groupprogram ENDPOINT work URL
//
// Both last until the standard input is closed. produce reads lines "GROUP DELAY_NS JOB", and answers each with "ok" or
// the error. work reports each run to URL/start and URL/end. The response to the start says how the run ends.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func main() {
	if err := run(os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func run(endpoint, command string, args []string) error {
	c, err := client.New(client.Config{Endpoints: []string{endpoint}})
	if err != nil {
		return err
	}
	defer c.Close()
	q, err := queue.Open[string](context.Background(), c, "exports")
	if err != nil {
		return err
	}
	if command == "produce" {
		return produce(q)
	}
	return work(q, args[0])
}

func produce(q *queue.Queue[string]) error {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		var group, job string
		var delay time.Duration
		if _, err := fmt.Sscan(lines.Text(), &group, &delay, &job); err != nil {
			return err
		}
		if _, err := q.Enqueue(context.Background(), job, queue.Group(group), queue.Delay(delay)); err != nil {
			fmt.Println(err)
			continue
		}
		fmt.Println("ok")
	}
	return lines.Err()
}

func work(q *queue.Queue[string], ledger string) error {
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		defer stop()
		_, _ = io.Copy(io.Discard, os.Stdin)
	}()
	handle := func(ctx context.Context, j *queue.Job[string]) error {
		run := url.Values{"job": {j.Value}, "group": {j.Group}, "attempt": {strconv.Itoa(j.Attempt)}}
		err := perform(ctx, report(ledger+"/start", run))
		run.Set("succeeded", strconv.FormatBool(err == nil))
		report(ledger+"/end", run)
		return err
	}
	return q.Run(ctx, handle, queue.WithGroupLimit(3), queue.WithConcurrency(8), queue.WithDrainTimeout(100*time.Millisecond))
}

func perform(ctx context.Context, outcome string) error {
	time.Sleep(5 * time.Millisecond)
	switch outcome {
	case "hang":
		<-ctx.Done()
		return ctx.Err()
	case "retry soon":
		return queue.Retry(errors.New("the export failed"), 20*time.Millisecond)
	case "retry late":
		return queue.Retry(errors.New("the export failed"), 3*time.Second)
	}
	return nil
}

func report(address string, run url.Values) string {
	response, err := http.PostForm(address, run)
	if err != nil {
		log.Fatal(err)
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		log.Fatal(err)
	}
	return string(body)
}
