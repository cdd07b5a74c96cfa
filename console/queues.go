package console

import (
	"cmp"
	"context"
	"net/url"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/observe/sampler"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

type rawQueue = queue.Queue[[]byte]

func (v *visitor) openQueue(ctx context.Context, p url.Values) (*rawQueue, error) {
	return queue.Open[[]byte](ctx, v.client, p.Get("name"), queue.MustExist())
}

func (v *visitor) queues(ctx context.Context, r request) (listing[sampler.Queue], error) {
	queues, err := v.sampler.Queues(ctx)
	return paginate(r, queues, func(q sampler.Queue) string { return q.Name }), err
}

type queuePage struct {
	sampler.Queue
	State      string          // the tab: a key of jobLists, "workers" or "cron"
	Created    client.Revision // of the queue that Jobs are from, or of an earlier one
	Charts     []chart
	Jobs       results[queue.Info]
	ByID       bool // the search is for one job
	Batches    letterBatches
	WorkerList listing[queue.Worker]
	Crons      listing[cronRow]
}

// View adds what the queue knows about a job's worker.
func (p queuePage) View(job queue.Info) jobView { return viewJob(job, p.Queue) }

func (v *visitor) queue(ctx context.Context, r request) (queuePage, error) {
	out := queuePage{Queue: v.sampler.Queue(ctx, r.Get("name")), State: cmp.Or(r.Get("state"), string(queue.Ready))}
	if out.Err != nil {
		return out, out.Err
	}
	q, err := v.openQueue(ctx, r.Values)
	if err != nil {
		return out, err
	}
	out.Created = q.Created()
	departures, err := v.feeds.get("rate:"+out.Name, func(ctx context.Context, f *feed) error {
		for n, err := range q.Departures(ctx) {
			if err != nil {
				return err
			}
			f.throughput.depart(n)
		}
		return nil
	})
	if err != nil {
		return out, err
	}
	out.Charts = []chart{newChart("Ready jobs", out.Depth), departures.throughput.chart(time.Now(), out.Failures)}
	switch out.State {
	case "workers":
		out.WorkerList = paginate(r, out.Workers, func(w queue.Worker) string { return w.Host })
	case "cron":
		out.Crons, err = listCrons(ctx, q, r)
	default:
		err = out.searchJobs(ctx, q, r)
		out.Batches = v.batchesOfLetters(ctx, out.Jobs.Rows)
	}
	return out, err
}

func (p *queuePage) searchJobs(ctx context.Context, q *rawQueue, r request) error {
	s, err := newJobQuery(ctx, q, p.State, r.Get("q"))
	if err != nil {
		return err
	}
	// An ID is looked for in every state, and so is a text until a tab is chosen.
	if p.ByID = s.id != ""; p.ByID || r.Get("state") == "" && r.Get("q") != "" {
		p.State, s.list = "all", "all"
	}
	p.Jobs, err = search(r, s.rows(ctx, r.Get("from")), s.look)
	return err
}

// cronSlack is how late a tick may fire before it counts as missed.
const cronSlack = 10 * time.Second

type cronRow struct {
	queue.CronEntry
	Next   time.Time // zero if the schedule is not known
	Missed time.Time // the tick after the last one, if it has not fired
}

func listCrons(ctx context.Context, q *rawQueue, r request) (listing[cronRow], error) {
	entries, err := q.CronEntries(ctx)
	rows := make([]cronRow, len(entries))
	for i, e := range entries {
		rows[i].CronEntry = e
		rows[i].Next = queue.CronEntry{Schedule: e.Schedule, Since: time.Now()}.Due()
		if due := e.Due(); !due.IsZero() && time.Since(due) > cronSlack {
			rows[i].Missed = due
		}
	}
	return paginate(r, rows, func(c cronRow) string { return c.Name }), err
}
