package queue_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/queue"
)

func (p *process) listIDs(f queue.Filter) (ids []queue.ID) {
	for _, in := range p.list(f) {
		ids = append(ids, in.ID)
	}
	return ids
}

// buryWithValues makes dead letters of the jobs that are ready, with their values as errors.
func (p *process) buryWithValues() {
	stop := p.work(func(_ context.Context, j *queue.Job[string]) error { return queue.Discard(errors.New(j.Value)) })
	p.rig.Elapse(5 * time.Second)
	stop()
}

func TestFinishedJobsComeNewestFirstInPagesOfAnySize(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 1000))
		first := p.enqueue("first")
		p.succeed()
		want := p.pack(make([]string, 100)...) // many share a key of the record
		for range 150 {                        // more keys than one response has
			want = append(want, p.enqueue("single"))
		}
		p.succeed()
		last := p.enqueue("last")
		require.NoError(t, p.Cancel(t.Context(), last))

		all := p.listIDs(queue.Filter{State: queue.Finished})
		require.ElementsMatch(t, append(want, first, last), all)
		require.Equal(t, []queue.ID{last, first}, []queue.ID{all[0], all[len(all)-1]})
		for _, limit := range []int{7, 200} {
			var paged []queue.ID
			f := queue.Filter{State: queue.Finished, Limit: limit}
			for page := p.list(f); len(page) > 0; page = p.list(f) {
				require.Len(t, page, min(limit, len(all)-len(paged)))
				for _, in := range page {
					paged = append(paged, in.ID)
					f.After = in.Cursor()
				}
			}
			require.Equal(t, all, paged)
		}
		require.Equal(t, all[1:], p.listIDs(queue.Filter{State: queue.Succeeded}))
		require.Empty(t, p.list(queue.Filter{}))
	})
}

func TestAFilterSelectsFinishedJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1), every(time.Second))
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 1000))
		replaced := p.enqueue("x", queue.Unique("k"))
		canceled := p.enqueue("x", queue.Unique("k"), queue.Replace(), queue.Group("g"))
		r.Elapse(time.Second)
		require.NoError(t, p.Cancel(t.Context(), canceled))
		expired := p.enqueue("x", queue.TTL(time.Second))
		r.Elapse(2 * time.Second)
		retried := p.enqueue("x")
		p.work(func(context.Context, *queue.Job[string]) error {
			if r.add("calls", 1) == 1 {
				return errors.New("a timeout")
			}
			return nil
		})
		r.Elapse(10 * time.Second)

		ended := p.get(canceled).Ended
		for _, c := range []struct {
			filter queue.Filter
			want   []queue.ID
		}{
			{queue.Filter{State: queue.Succeeded}, []queue.ID{retried}},
			{queue.Filter{State: queue.Canceled}, []queue.ID{canceled}},
			{queue.Filter{State: queue.Replaced}, []queue.ID{replaced}},
			{queue.Filter{State: queue.Expired}, []queue.ID{expired}},
			{queue.Filter{State: queue.Finished, Group: "g", Limit: 1}, []queue.ID{canceled}},
			{queue.Filter{State: queue.Finished, Error: "timeout"}, []queue.ID{retried}},
			{queue.Filter{State: queue.Finished, Since: ended}, []queue.ID{retried, expired, canceled}},
			{queue.Filter{State: queue.Finished, Until: ended}, []queue.ID{replaced}},
			{queue.Filter{State: queue.Finished, Since: ended.Add(time.Microsecond), Until: ended.Add(time.Millisecond)}, []queue.ID{canceled}},
			{queue.Filter{State: queue.Finished, Since: ended, Until: ended}, nil},
		} {
			require.Equal(t, c.want, p.listIDs(c.filter), "%+v", c.filter)
		}
	})
}

// Guarantee of recipes/queue: Selections.
func TestAFilterSelectsTheSameLettersInEveryCall(t *testing.T) {
	calls := map[string]func(*process, queue.Filter) (int, error){
		"Purge":   func(p *process, f queue.Filter) (int, error) { return p.Purge(p.rig.t.Context(), f) },
		"Redrive": func(p *process, f queue.Filter) (int, error) { return p.Redrive(p.rig.t.Context(), f) },
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(2))
				var rounds [3][]queue.ID // a packed and a single timeout, and another error
				var began [3]time.Time
				for i := range rounds {
					began[i] = time.Now()
					rounds[i] = append(p.pack("refused", "a timeout"), p.enqueue("timeout 2"))
					p.buryWithValues()
				}
				f := queue.Filter{State: queue.Dead, Error: "timeout", Since: began[1], Until: began[2]}
				require.ElementsMatch(t, rounds[1][1:], p.listIDs(f))
				n, err := call(p, f)
				require.NoError(t, err)
				require.Equal(t, 2, n)
				require.ElementsMatch(t, slices.Concat(rounds[0], rounds[1][:1], rounds[2]), p.listIDs(queue.Filter{State: queue.Dead}))
			})
		})
	}
}

func TestPurgeSelectsQueuedJobsByTheirTimeAndError(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2), every(time.Hour))
		failed := append(p.pack("a timeout", "refused"), p.enqueue("a timeout", queue.Group("g")))
		stop := p.work(func(_ context.Context, j *queue.Job[string]) error { return errors.New(j.Value) })
		r.Elapse(5 * time.Second)
		stop()
		since := time.Now()
		recent := append(p.pack("a", "b"), p.enqueue("c"))
		purge := func(f queue.Filter, want ...queue.ID) {
			t.Helper()
			require.ElementsMatch(t, want, p.listIDs(f))
			n, err := p.Purge(t.Context(), f)
			require.NoError(t, err)
			require.Equal(t, len(want), n)
		}
		purge(queue.Filter{Error: "timeout"}, failed[0], failed[2])
		purge(queue.Filter{Since: since}, recent...)
		require.Equal(t, failed[1:2], p.listIDs(queue.Filter{}))
	})
}

// Guarantee of recipes/queue: Selections.
func TestAnEmptyOrInvalidSelectionChangesNothing(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		p.enqueue("x")
		p.bury()
		p.enqueue("x")

		n, err := p.Redrive(t.Context(), queue.Filter{State: queue.Dead, Error: "another"})
		require.NoError(t, err)
		require.Zero(t, n)
		require.NotContains(t, r.logged(), "was given no ID")
		for range 2 {
			n, err = p.Dead().Redrive(t.Context())
			require.NoError(t, err)
			require.Zero(t, n)
		}
		require.Equal(t, 1, strings.Count(r.logged(), "was given no ID"))

		var newest string
		for in, err := range p.Dead().Newest(t.Context(), "") {
			require.NoError(t, err)
			newest = in.Cursor()
		}
		listError := func(f queue.Filter) (last error) {
			for _, err := range p.Items(t.Context(), f) {
				last = err
			}
			return last
		}
		for named, f := range map[string]queue.Filter{"succeeded": {State: "succeeded"}, newest: {State: queue.Dead, After: newest}} {
			for _, err := range []error{listError(f), errorOf(p.Purge(t.Context(), f)), errorOf(p.Redrive(t.Context(), f))} {
				require.ErrorIs(t, err, queue.ErrOption)
				require.ErrorContains(t, err, fmt.Sprintf("%q", named))
			}
		}
		require.ErrorIs(t, listError(queue.Filter{State: queue.Finished, After: p.list(queue.Filter{})[0].Cursor()}), queue.ErrOption)
		require.ErrorIs(t, errorOf(p.Redrive(t.Context(), queue.Filter{})), queue.ErrOption)
		require.Equal(t, []int{1, 1}, []int{p.stats().Ready, p.stats().Dead})
	})
}

func TestRedriveWithALimitKeepsTheOrderOfAGroup(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1), queue.WithPriorities(3))
		p.enqueue("skipped")
		for i, priority := range []int{2, 0, 1, 0, 2} { // the keys are in the order of the priorities
			p.enqueue(fmt.Sprint(i), queue.Group("g"), queue.Priority(priority))
		}
		p.bury()
		f := queue.Filter{State: queue.Dead, Limit: 2}
		f.After = p.list(f)[0].Cursor()
		var counts []int
		for range 4 {
			n, err := p.Redrive(t.Context(), f)
			require.NoError(t, err)
			counts = append(counts, n)
		}
		require.Equal(t, []int{2, 2, 1, 0}, counts)

		ran := make(chan string, 6)
		stop := p.work(func(_ context.Context, j *queue.Job[string]) error {
			ran <- j.Value
			return nil
		})
		r.Elapse(5 * time.Second)
		stop()
		close(ran)
		order := ""
		for value := range ran {
			order += value
		}
		require.Equal(t, "01234", order)
	})
}
