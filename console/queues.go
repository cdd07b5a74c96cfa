package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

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
	State      string // the tab: a state of jobs, "workers" or "cron"
	Charts     []chart
	Jobs       listing[queue.Info]
	WorkerList listing[queue.Worker]
	Crons      listing[cronRow]
}

type cronRow struct {
	Name string
	Last time.Time
}

func (v *visitor) queue(ctx context.Context, r request) (queuePage, error) {
	out := queuePage{Queue: v.sampler.Queue(ctx, r.Get("name")), State: cmp.Or(r.Get("state"), string(queue.Ready))}
	if out.Err != nil {
		return out, out.Err
	}
	q, err := v.openQueue(ctx, r.Values)
	if err != nil {
		return out, err
	}
	departures, err := v.feeds.get("rate:"+out.Name, func(ctx context.Context, f *feed) error {
		for n, err := range q.Departures(ctx) {
			if err != nil {
				return err
			}
			f.count(n)
		}
		return nil
	})
	if err != nil {
		return out, err
	}
	out.Charts = []chart{newChart("Ready jobs", out.Depth), newChart("Finished or retried per minute", departures.rate())}
	switch out.State {
	case "workers":
		out.WorkerList = paginate(r, out.Workers, func(w queue.Worker) string { return w.Host })
	case "cron":
		out.Crons, err = listCrons(ctx, q, r)
	default:
		out.Jobs, err = listJobs(ctx, q, out.State, r)
	}
	return out, err
}

func listCrons(ctx context.Context, q *rawQueue, r request) (listing[cronRow], error) {
	ticks, err := q.Crons(ctx)
	var rows []cronRow
	for name, last := range ticks {
		rows = append(rows, cronRow{name, last})
	}
	slices.SortFunc(rows, func(a, b cronRow) int { return cmp.Compare(a.Name, b.Name) })
	return paginate(r, rows, func(c cronRow) string { return c.Name }), err
}

func parseState(text string) (queue.State, error) {
	state := queue.State(text)
	if !slices.Contains([]queue.State{queue.Ready, queue.Running, queue.Delayed, queue.Dead}, state) {
		return "", fmt.Errorf("%w: state %q is not ready, running, delayed or dead", errInput, text)
	}
	return state, nil
}

func listJobs(ctx context.Context, q *rawQueue, stateName string, r request) (listing[queue.Info], error) {
	state, err := parseState(stateName)
	if err != nil {
		return listing[queue.Info]{}, err
	}
	var jobs []queue.Info
	for job, err := range q.Items(ctx, queue.Filter{State: state, After: r.Get("from"), Limit: pageSize + 1}) {
		if err != nil {
			return listing[queue.Info]{}, err
		}
		jobs = append(jobs, job)
	}
	// This cursor names the last job of a page, not the first of the next.
	return cursorPage(r, jobs, func(queue.Info) string { return jobs[pageSize-1].Cursor() }), nil
}

func (v *visitor) job(ctx context.Context, r request) (queue.Info, error) {
	q, err := v.openQueue(ctx, r.Values)
	if err != nil {
		return queue.Info{}, err
	}
	id := queue.ID(r.Get("id"))
	// Get searches the keys of all delayed jobs of a shard, so the link to one names its page.
	if state := r.Get("state"); state != "" {
		page, _ := listJobs(ctx, q, state, r) // Get reports the error
		if i := slices.IndexFunc(page.Rows, func(job queue.Info) bool { return job.ID == id }); i >= 0 {
			return page.Rows[i], nil
		}
	}
	return q.Get(ctx, id)
}

// onQueue makes an action of a change to the queue that the parameters name.
func onQueue(change func(context.Context, *rawQueue, url.Values) (string, error)) runner {
	return func(ctx context.Context, v *visitor, p url.Values) (string, error) {
		q, err := v.openQueue(ctx, p)
		if err != nil {
			return "", err
		}
		return change(ctx, q, p)
	}
}

func pauseQueue(ctx context.Context, q *rawQueue, _ url.Values) (string, error) {
	return "Queue paused.", q.Pause(ctx)
}

func resumeQueue(ctx context.Context, q *rawQueue, _ url.Values) (string, error) {
	return "Queue resumed.", q.Resume(ctx)
}

func purgeQueue(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	state, err := parseState(p.Get("state"))
	if err != nil {
		return "", err
	}
	var n int
	if state == queue.Dead {
		n, err = q.Dead().Purge(ctx)
	} else {
		n, err = q.Purge(ctx, queue.Filter{State: state})
	}
	return plural(n, "job") + " deleted.", err
}

func redriveQueue(ctx context.Context, q *rawQueue, _ url.Values) (string, error) {
	n, err := q.Dead().Redrive(ctx)
	return plural(n, "job") + " put back into the queue.", err
}

func runJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "The job is ready to run.", q.RunNow(ctx, queue.ID(p.Get("id")))
}

func cancelJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "Job cancelled.", q.Cancel(ctx, queue.ID(p.Get("id")))
}

func retryJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "The job is back in the queue.", found(q.Dead().Redrive(ctx, queue.ID(p.Get("id"))))
}

func deleteJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "Dead letter deleted.", found(q.Dead().Purge(ctx, queue.ID(p.Get("id"))))
}

func found(n int, err error) error {
	if n == 0 && err == nil {
		return fmt.Errorf("%w: the dead letter is gone", errChanged)
	}
	return err
}

// shortID keeps what tells the jobs of a page apart: the writer's tag and its count, which
// are the last two parts of an id.
func shortID(id queue.ID) string {
	parts := strings.Split(string(id), "-")
	if len(parts) < 2 {
		return string(id)
	}
	return parts[len(parts)-2] + "-" + cmp.Or(strings.TrimLeft(parts[len(parts)-1], "0"), "0")
}
