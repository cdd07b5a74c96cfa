package console

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"time"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

// queueActions has the actions by their names, which are part of the routes. The two named "retry" redrive dead letters.
var queueActions = map[string]action{
	"queue-pause": {label: "Pause", page: "queue", target: queueTarget, allTenants: true, run: onQueue(pauseQueue),
		question: "Pause {name}? Running jobs finish, and no others start until it is resumed."},
	"queue-resume":  {label: "Resume", page: "queue", target: queueTarget, allTenants: true, run: onQueue(resumeQueue)},
	"queue-purge":   {label: "Purge all", page: "queue", target: queueTarget, plan: with(selectJobs(deleteJobs), "all", "yes")},
	"queue-redrive": {label: "Redrive all", page: "queue", target: queueTarget, plan: with(with(selectJobs(redriveJobs), "all", "yes"), "state", "dead")},

	"jobs-retry":  {label: "Redrive", page: "queue", target: queueTarget, plan: with(selectJobs(redriveJobs), "state", "dead")},
	"jobs-run":    {label: "Run now", page: "queue", target: queueTarget, plan: selectJobs(runJobs)},
	"jobs-delete": {label: "Delete", page: "queue", target: queueTarget, plan: selectJobs(deleteJobs)},

	"error-redrive": {label: "Redrive", page: "queue", target: queueTarget, allTenants: true, plan: planRedriveGroup},

	"job-run":   {label: "Run now", page: "queue", target: queueTarget, run: onQueue(runJob)},
	"job-retry": {label: "Redrive", page: "queue", target: queueTarget, run: onQueue(redriveJob)},
	"job-bury": {label: "Bury", page: "queue", target: queueTarget, run: onQueue(buryJob),
		question: "Make job {id} a dead letter? It is stopped if it is running, and the later jobs of its group run without it."},
	"job-cancel": {label: "Cancel", confirm: "Stop and delete", page: "queue", target: queueTarget, leaves: true, run: onQueue(cancelJob),
		question: "Cancel job {id}? This one job is deleted, and stopped if it is running. This cannot be undone."},
	"job-delete": {label: "Delete", page: "queue", target: queueTarget, leaves: true, run: onQueue(deleteJob),
		question: "Delete dead letter {id}? This cannot be undone."},
}

const batchLettersWarning = " This includes dead letters of a batch. A batch that has ended succeeds only by Retry on its own page, which needs them."

// with returns a planner for which a parameter is fixed.
func with(next planner, name, value string) planner {
	return func(ctx context.Context, v *visitor, p url.Values) (plan, error) {
		p = maps.Clone(p)
		p.Set(name, value)
		return next(ctx, v, p)
	}
}

// selectJobs makes the planner of a change to the ticked jobs, or to all that match. describe may narrow the selection.
func selectJobs(describe func(jobQuery) (change[queue.ID], func(queue.Info) bool)) planner {
	return func(ctx context.Context, v *visitor, p url.Values) (plan, error) {
		if p.Get("state") == string(queue.Finished) {
			return plan{}, fmt.Errorf("%w: finished jobs cannot be changed", errInput)
		}
		q, err := v.openQueue(ctx, p)
		if err != nil {
			return plan{}, err
		}
		s, err := newJobQuery(ctx, q, p.Get("state"), p)
		if err != nil {
			return plan{}, err
		}
		what, applies := describe(s)
		batchLetters := false
		keep := func(job queue.Info) queue.ID {
			batchLetters = batchLetters || job.State == queue.Dead && wasAddedToBatch(job)
			return job.ID
		}
		jobs, err := choose(p, source[queue.Info]{
			rows: s.rows(ctx, ""),
			look: func(job queue.Info) candidate {
				c := s.look(job)
				c.match = c.match && s.has(job) && applies(job)
				return c
			},
			get: func(id string) (queue.Info, error) {
				job, err := getJob(ctx, q, queue.ID(id))
				if err == nil && (!s.has(job) || !applies(job)) {
					err = errNotFound
				}
				return job, err
			},
		}, keep)
		what.of = ownerOfJobs(q.Name(), s.tenant)
		if batchLetters {
			what.effect += batchLettersWarning
		}
		return jobs.plan(what), err
	}
}

func everyJob(queue.Info) bool { return true }

func deleteJobs(s jobQuery) (change[queue.ID], func(queue.Info) bool) {
	c := change[queue.ID]{
		verb: "Delete", noun: s.list + " job", done: "deleted",
		apply:  func(ctx context.Context, ids []queue.ID) (int, error) { return s.queue.CancelAll(ctx, ids...) },
		effect: "Any of them that has started by then is stopped. This cannot be undone.",
	}
	switch s.list {
	case "dead":
		c.noun, c.effect = "dead letter", "This cannot be undone."
		c.apply = func(ctx context.Context, ids []queue.ID) (int, error) { return s.queue.Dead().Delete(ctx, ids...) }
	case "waiting":
		c.effect = "These are the ready and delayed ones; running jobs and dead letters stay. " + c.effect
	case "running":
		c.verb, c.effect = "Stop and delete", "This cannot be undone."
	case "all":
		c.noun, c.effect = "job", "This includes dead letters, and stops those that are running. It cannot be undone."
	}
	return c, everyJob
}

func redriveJobs(s jobQuery) (change[queue.ID], func(queue.Info) bool) {
	return redriveChange(func(ctx context.Context, ids []queue.ID) (int, error) { return s.queue.Dead().Redrive(ctx, ids...) }), everyJob
}

func redriveChange(apply func(context.Context, []queue.ID) (int, error)) change[queue.ID] {
	return change[queue.ID]{
		verb: "Redrive", noun: "dead letter", done: "put back into the queue", apply: apply,
		effect: "Each goes back into the queue with its attempts reset.",
	}
}

func runJobs(s jobQuery) (change[queue.ID], func(queue.Info) bool) {
	apply := func(ctx context.Context, ids []queue.ID) (int, error) {
		return s.queue.RescheduleAll(ctx, time.Now(), ids...)
	}
	return change[queue.ID]{
		verb: "Run", noun: "delayed job", done: "made ready", apply: apply,
		effect: "Their delays end now. Scheduled jobs of a group are not counted: they keep their order.",
	}, func(job queue.Info) bool { return jobView{Info: job}.Runnable() }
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

func runJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "The job is ready to run.", q.Reschedule(ctx, queue.ID(p.Get("id")), time.Now())
}

func cancelJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	job, err := getJob(ctx, q, queue.ID(p.Get("id")))
	if err != nil {
		return "", err
	}
	if !job.Ended.IsZero() {
		return "", fmt.Errorf("%w: the job has finished", errChanged)
	}
	return "Job cancelled.", q.Cancel(ctx, job.ID)
}

func buryJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "The job is a dead letter now.", q.Bury(ctx, queue.ID(p.Get("id")))
}

func redriveJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "The job is back in the queue.", found(q.Dead().Redrive(ctx, queue.ID(p.Get("id"))))
}

func deleteJob(ctx context.Context, q *rawQueue, p url.Values) (string, error) {
	return "Dead letter deleted.", found(q.Dead().Delete(ctx, queue.ID(p.Get("id"))))
}

func found(n int, err error) error {
	if n == 0 && err == nil {
		return fmt.Errorf("%w: the dead letter is gone", errChanged)
	}
	return err
}
