package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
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
	State      string          // the tab: a key of jobLists, tenantsTab, "workers" or "cron"
	Created    client.Revision // of the queue that Jobs are from, or of an earlier one
	Charts     []chart
	Jobs       results[queue.Info]
	Tenant     string // of the Jobs; empty for any
	Waits      waits
	ByID       bool // the search is for one job
	Batches    letterBatches
	Groups     letterGroups // of the dead letters, unless there is a search or a Tenant
	Tenants    tenantList
	WorkerList listing[queue.Worker]
	Crons      listing[cronRow]

	namespace string
}

// View adds what the queue knows about a job's worker, or why the job waits.
func (p queuePage) View(job queue.Info) jobView {
	out := viewJob(job, p.Queue, p.Waits)
	out.list = p.State
	return out
}

// Button returns the button of an action on the page's list, which keeps the list's search and tenant.
func (p queuePage) Button(r request, action string, pairs ...string) (button, error) {
	list := []string{paramIdentity, fmt.Sprint(p.Created), "name", p.Name, "state", p.State, "q", r.Get("q"), paramTenant, p.Tenant}
	return r.Button(action, append(list, pairs...)...)
}

// Selectable reports whether an action can apply to any of the listed jobs.
func (p queuePage) Selectable() bool {
	return slices.ContainsFunc(p.Jobs.Rows, func(job queue.Info) bool { return job.Ended.IsZero() })
}

// manyDelayed is the number of delayed jobs from which a job's page avoids Get, which reads the keys of all those in a shard.
const manyDelayed = 1000

// JobLink returns the link to the page of a listed job. In a long list of delayed jobs, it says where the job is.
func (p queuePage) JobLink(r request, id queue.ID) string {
	if p.State == string(queue.Delayed) && p.Delayed >= manyDelayed && r.Get("q") == "" {
		return link("job", "name", p.Name, "id", string(id), "state", p.State, paramTenant, p.Tenant, "from", r.Get("from"))
	}
	return link("job", "name", p.Name, "id", string(id))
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
	out.Created = q.Created()
	out.namespace = v.client.Prefix()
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
	case tenantsTab:
		out.Tenants, err = v.listTenants(ctx, q, r)
	case "workers":
		out.WorkerList = paginate(r, out.Workers, func(w queue.Worker) string { return w.Host })
	case "cron":
		out.Crons, err = listCrons(ctx, q, r)
	default:
		err = out.searchJobs(ctx, q, r)
		out.Batches = v.batchesOfLetters(ctx, out.Jobs.Rows)
	}
	if err == nil && out.State == string(queue.Dead) && r.Get("q") == "" && out.Tenant == "" {
		out.Groups, err = v.groupLetters(ctx, q, r)
	}
	return out, err
}

func (p *queuePage) searchJobs(ctx context.Context, q *rawQueue, r request) error {
	s, err := newJobQuery(ctx, q, p.State, r.Values)
	if err != nil {
		return err
	}
	p.Tenant = s.tenant
	// An ID is looked for in every state. Until a tab is chosen, a text is looked for in all jobs that have not finished.
	p.ByID = s.id != ""
	if p.ByID || r.Get("state") == "" && r.Get("q") != "" {
		p.State, s.list = "all", "all"
	}
	p.Jobs, err = search(r, s.rows(ctx, r.Get("from")), s.look)
	if err != nil {
		return err
	}
	p.Jobs.Rows = s.withHolder(p.Jobs.Rows, r.Get("from") == "")
	p.Waits, err = explainWaits(ctx, q, p.Jobs.Rows...)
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
