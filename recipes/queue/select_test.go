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

// bury makes dead letters of the jobs that are ready.
func (p *process) bury() {
	stop := p.work(func(context.Context, *queue.Job[string]) error { return queue.Discard(errors.New("dead")) }, queue.WithConcurrency(200))
	p.rig.Elapse(5 * time.Second)
	stop()
}

func TestShortIDsResolveInEveryState(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2), queue.WithPriorities(2))
		ids := append(p.pack("dead", "dead"), p.enqueue("dead"))
		p.bury()
		ids = slices.Concat(ids, p.pack("packed", "packed", "moved"), []queue.ID{p.enqueue("ready"), p.enqueue("later", queue.Priority(1), queue.Delay(time.Hour))})
		require.NoError(t, p.Reschedule(t.Context(), ids[5], time.Now().Add(time.Hour)))
		for _, id := range ids {
			for _, text := range []string{id.Short(), string(id), " " + strings.ToUpper(id.Short()) + "\r\n", string(id)[25:]} {
				got, err := p.Resolve(t.Context(), text)
				require.NoError(t, err, text)
				require.Equal(t, id, got)
			}
		}
		for _, text := range []string{"", "-", "job", "00000000-1", ids[6].Short() + "fff"} {
			_, err := p.Resolve(t.Context(), text)
			require.ErrorIs(t, err, queue.ErrNotFound, text)
		}

		// Another process has drawn the same tag.
		twin := "0000-00-000000000000ffff" + string(ids[2])[24:]
		letter, err := p.client.GetOne(t.Context(), "q/q/x/"+string(ids[2]))
		require.NoError(t, err)
		_, err = p.client.Put(t.Context(), "q/q/x/"+twin, []byte(strings.Replace(string(letter.Value), string(ids[2]), twin, 1)))
		require.NoError(t, err)
		_, err = p.Resolve(t.Context(), ids[2].Short())
		require.ErrorContains(t, err, "ambiguous")
		require.ErrorContains(t, err, twin)
	})
}

func TestShortIDsOfFinishedJobsResolveWhileTheyAreKept(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(2))
		forgotten := p.enqueue("forgotten")
		promised := p.enqueue("promised", queue.KeepResult(time.Hour))
		p.succeed()
		require.NoError(t, p.KeepFinished(t.Context(), time.Hour, 100))
		ids := append(p.pack("a", "b", "c"), promised, p.enqueue("recorded"), p.enqueue("both", queue.KeepResult(time.Hour)))
		p.succeed()
		for _, id := range ids {
			got, err := p.Resolve(t.Context(), id.Short())
			require.NoError(t, err)
			require.Equal(t, id, got)
		}
		_, err := p.Resolve(t.Context(), forgotten.Short())
		require.ErrorIs(t, err, queue.ErrNotFound)
	})
}

func TestNewestDeadLettersComeFirstFromAnyCursor(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(4))
		first := p.enqueue("first")
		p.bury()
		p.pack(make([]string, 400)...) // many die in one transaction
		p.bury()
		last := p.enqueue("last")
		p.bury()
		list := func(after string) (ids []queue.ID, cursors []string) {
			for in, err := range p.Dead().Newest(t.Context(), after) {
				require.NoError(t, err)
				ids, cursors = append(ids, in.ID), append(cursors, in.Cursor())
			}
			return ids, cursors
		}
		ids, cursors := list("")
		require.Len(t, slices.Compact(slices.Sorted(slices.Values(ids))), 402)
		require.Equal(t, []queue.ID{last, first}, []queue.ID{ids[0], ids[len(ids)-1]})
		for i := 0; i < len(ids)-1; i += 50 {
			rest, _ := list(cursors[i])
			require.Equal(t, ids[i+1:], rest)
		}
	})
}

func TestCancelAllRemovesOnlyTheNamedJobs(t *testing.T) {
	for _, n := range []int{4, 100} { // looked up one by one, and found by a walk
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(2))
				doomed := []queue.ID{p.enqueue("doomed")}
				p.bury()
				stop := p.work(func(ctx context.Context, _ *queue.Job[string]) error {
					<-ctx.Done()
					r.add(context.Cause(ctx).Error(), 1)
					return nil
				})
				doomed = append(doomed, p.enqueue("doomed"))
				r.Elapse(3 * time.Second)
				require.NoError(t, p.Pause(t.Context()))
				r.Elapse(time.Second)
				for range n {
					doomed = append(doomed, p.enqueue("doomed", queue.Delay(time.Hour)), p.pack("kept", "doomed")[1])
					doomed = append(doomed, p.pack("doomed", "doomed")...)
					p.enqueue("kept")
				}
				removed, err := p.CancelAll(t.Context(), append(doomed, doomed[0], "0000-00-gone")...)
				require.NoError(t, err)
				require.Equal(t, len(doomed), removed)
				r.Elapse(3 * time.Second)
				require.Equal(t, 1, r.count(queue.ErrCancelled.Error()))
				stop()

				require.NoError(t, p.Resume(t.Context()))
				p.work(func(_ context.Context, j *queue.Job[string]) error {
					r.add(j.Value, 1)
					return nil
				})
				r.Elapse(10 * time.Second)
				st := p.stats()
				require.Equal(t, []int{2 * n, 0, 0}, []int{r.count("kept"), r.count("doomed"), st.Ready + st.Delayed + st.Running + st.Dead})
			})
		})
	}
}
