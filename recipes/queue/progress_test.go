package queue_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

const progressPrefix = "p/progress/"

// forEachFormOfImport runs a test with a job called "import" that is alone in its key, in a group, and packed with "other".
func forEachFormOfImport(t *testing.T, test func(t *testing.T, p *process, id queue.ID)) {
	for name, enqueue := range map[string]func(*process) queue.ID{
		"single":  func(p *process) queue.ID { return p.enqueue("import") },
		"grouped": func(p *process) queue.ID { return p.enqueue("import", queue.Group("g")) },
		"packed":  func(p *process) queue.ID { return p.pack("other", "import")[1] },
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open(queue.WithShards(1), every(time.Second))
				test(t, p, enqueue(p))
			})
		})
	}
}

// imports runs h for the job "import". Other jobs keep their chunk in the queue for an hour.
func imports(h queue.Handler[string]) queue.Handler[string] {
	return func(ctx context.Context, j *queue.Job[string]) error {
		if j.Value == "import" {
			return h(ctx, j)
		}
		select {
		case <-ctx.Done():
		case <-time.After(time.Hour):
		}
		return nil
	}
}

func TestProgressIsStoredOnceASecondUntilTheSuccess(t *testing.T) {
	for _, usesTx := range []bool{false, true} {
		t.Run(fmt.Sprint("tx=", usesTx), func(t *testing.T) {
			forEachFormOfImport(t, func(t *testing.T, p *process, id queue.ID) {
				p.work(imports(func(_ context.Context, j *queue.Job[string]) error {
					for row := range 600 {
						assert.NoError(t, j.SetProgress(row))
						p.rig.Elapse(10 * time.Millisecond)
					}
					if usesTx {
						j.Tx().Put("imported", nil)
					}
					return nil
				}))
				p.rig.Elapse(5500 * time.Millisecond)
				require.Regexp(t, `^(4[5-9]|5[0-4])\d$`, string(p.get(id).Progress))
				require.InDelta(t, 5, p.keys(progressPrefix)[0].Version, 1)

				p.rig.Elapse(3 * time.Second)
				require.Empty(t, p.keys(progressPrefix))
			})
		})
	}
}

func TestUnchangedProgressIsNotStoredAgain(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, _ queue.ID) {
		p.work(imports(func(_ context.Context, j *queue.Job[string]) error {
			for range 60 {
				assert.NoError(t, j.SetProgress("parsing"))
				p.rig.Elapse(100 * time.Millisecond)
			}
			return nil
		}))
		p.rig.Elapse(5 * time.Second)
		require.EqualValues(t, 1, p.keys(progressPrefix)[0].Version)
	})
}

// The second attempt only reads the progress, and the third does not use it. The success still deletes it.
func TestNextAttemptReadsTheLastProgress(t *testing.T) {
	for name, end := range map[string]error{"retry": errDown, "snooze": queue.Snooze(time.Second), "return": queue.Snooze(0)} {
		t.Run(name, func(t *testing.T) {
			forEachFormOfImport(t, func(t *testing.T, p *process, _ queue.ID) {
				p.work(imports(func(ctx context.Context, j *queue.Job[string]) error {
					switch p.rig.add("calls", 1) {
					case 1:
						rows := -1
						assert.NoError(t, j.Progress(ctx, &rows))
						assert.Equal(t, -1, rows)
						assert.NoError(t, j.SetProgress(1))
						p.rig.Elapse(1500 * time.Millisecond)
						assert.NoError(t, j.SetProgress(2))
						return end
					case 2:
						var rows int
						assert.NoError(t, j.Progress(ctx, &rows))
						p.rig.add("resumed at", rows)
						return end
					}
					return nil
				}))
				p.rig.Elapse(10 * time.Second)
				require.Equal(t, []int{3, 2}, []int{p.rig.count("calls"), p.rig.count("resumed at")})
				require.Empty(t, p.keys(progressPrefix))
			})
		})
	}
}

func TestProgressOutlastsADeploy(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, id queue.ID) {
		stop := p.work(imports(func(ctx context.Context, j *queue.Job[string]) error {
			<-ctx.Done()
			assert.NoError(t, j.SetProgress(7))
			return ctx.Err()
		}), queue.WithDrainTimeout(0))
		p.rig.Elapse(time.Second)
		stop()
		require.JSONEq(t, "7", string(p.get(id).Progress))

		p.rig.open().work(p.rig.countsCalls)
		p.rig.Elapse(2 * time.Second)
		require.Equal(t, 1, p.rig.count("import"))
		require.Empty(t, p.keys(progressPrefix))
	})
}

func TestRedrivenJobResumesAndItsSuccessDeletesTheProgress(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, id queue.ID) {
		p.work(imports(func(_ context.Context, j *queue.Job[string]) error {
			if p.rig.add("calls", 1) > 1 {
				return nil
			}
			assert.NoError(t, j.SetProgress(7))
			return queue.Discard(errDown)
		}))
		p.rig.Elapse(time.Second)
		require.JSONEq(t, "7", string(p.get(id).Progress))

		require.NoError(t, errorOf(p.Dead().Redrive(t.Context(), id)))
		p.rig.Elapse(2 * time.Second)
		require.Equal(t, 2, p.rig.count("calls"))
		require.Empty(t, p.keys(progressPrefix))
	})
}

// The handler ignores the end of its context, and keeps reporting.
func TestRemovalDeletesTheProgressForGood(t *testing.T) {
	for name, remove := range map[string]func(*process, queue.ID) error{
		"cancel": func(p *process, id queue.ID) error { return p.Cancel(p.rig.t.Context(), id) },
		"purge": func(p *process, _ queue.ID) error {
			return errorOf(p.Purge(p.rig.t.Context(), queue.Filter{State: queue.Running}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachFormOfImport(t, func(t *testing.T, p *process, id queue.ID) {
				p.work(imports(func(_ context.Context, j *queue.Job[string]) error {
					for row := range 40 {
						assert.NoError(t, j.SetProgress(row))
						p.rig.Elapse(100 * time.Millisecond)
					}
					return errDown
				}))
				p.rig.Elapse(2500 * time.Millisecond)
				require.Len(t, p.keys(progressPrefix), 1)
				require.NoError(t, remove(p, id))
				p.rig.Elapse(5 * time.Second)
				require.Empty(t, p.keys(progressPrefix))
			})
		})
	}
}

func TestPurgeDeletesTheProgressOfManyFullChunks(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const chunks, size = 60, 64
		p := r.open(queue.WithShards(1))
		for range chunks {
			p.pack(make([]string, size)...)
		}
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			assert.NoError(t, j.SetProgress(1))
			return untilStopped(ctx, j)
		}, queue.WithConcurrency(chunks*size))
		r.Elapse(3 * time.Second)
		require.Len(t, p.keys(progressPrefix), chunks*size)
		require.NoError(t, errorOf(p.Purge(t.Context(), queue.Filter{State: queue.Running})))
		r.Elapse(3 * time.Second)
		require.Empty(t, p.keysBelow("i/", progressPrefix))
	})
}

// Bury splits the chunk, so its other job starts again.
func TestBuryKeepsTheProgressOfAChunksJobs(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open(queue.WithShards(1))
		ids := p.pack("buried", "other")
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			if r.add(j.Value, 1) == 1 {
				assert.NoError(t, j.SetProgress(7))
			}
			return untilStopped(ctx, j)
		})
		r.Elapse(3 * time.Second)
		require.NoError(t, p.Bury(t.Context(), ids[0]))
		r.Elapse(3 * time.Second)
		require.Equal(t, 2, r.count("other"))
		for _, id := range ids {
			require.Equal(t, "7", string(p.get(id).Progress), p.get(id).State)
		}
	})
}

// The first call ignores the end of its context, and keeps reporting.
func TestBuriedRunDoesNotDisturbTheProgressOfTheNext(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, id queue.ID) {
		p.work(imports(func(_ context.Context, j *queue.Job[string]) error {
			call := p.rig.add("calls", 1)
			for row := range 100 {
				assert.NoError(t, j.SetProgress(fmt.Sprint("call ", call, " row ", row)))
				p.rig.Elapse(100 * time.Millisecond)
			}
			return nil
		}))
		p.rig.Elapse(2 * time.Second)
		require.NoError(t, p.Bury(t.Context(), id))
		require.NoError(t, errorOf(p.Dead().Redrive(t.Context(), id)))
		for p.rig.count("calls") < 2 {
			p.rig.Elapse(100 * time.Millisecond)
		}
		p.rig.Elapse(3 * time.Second)
		require.Contains(t, string(p.get(id).Progress), "call 2")
		require.NotContains(t, p.rig.logged(), "refused")
	})
}

func TestNextWorkerReadsTheProgressOfOneThatWasCutOff(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, _ queue.ID) {
		lost := p.rig.open()
		lost.work(imports(func(ctx context.Context, j *queue.Job[string]) error {
			assert.NoError(t, j.SetProgress(7))
			return untilStopped(ctx, j)
		}))
		p.rig.Elapse(3 * time.Second)
		lost.cut(2 * time.Minute)
		p.work(func(ctx context.Context, j *queue.Job[string]) error {
			var rows int
			assert.NoError(t, j.Progress(ctx, &rows))
			p.rig.add("resumed at", rows)
			return nil
		})
		p.rig.Elapse(3 * time.Minute)
		require.Equal(t, 7, p.rig.count("resumed at"))
		require.Empty(t, p.keys(progressPrefix))
	})
}

func TestNextReceiveReadsTheLastProgress(t *testing.T) {
	forEachFormOfImport(t, func(t *testing.T, p *process, _ queue.ID) {
		for round := range 3 {
			jobs, cleanup, err := p.Receive(t.Context(), 2, queue.WithCollectTime(3*time.Second))
			require.NoError(t, err)
			for _, j := range jobs {
				var rounds int
				require.NoError(t, j.Progress(t.Context(), &rounds))
				require.Equal(t, round, rounds)
				require.NoError(t, j.SetProgress(round+1))
				switch round {
				case 1:
					require.NoError(t, j.Finish(t.Context(), errDown))
				case 2:
					require.NoError(t, j.Ack(t.Context()))
				}
			}
			cleanup()
		}
		require.Empty(t, p.keysBelow("i/", progressPrefix))
	})
}

// Jobs end just before, at and just after the second at which their progress is written.
func TestNoProgressOutlivesItsJob(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		const chunks, size = 4, 32
		p := r.open(queue.WithShards(2))
		for range chunks {
			p.pack(make([]string, size)...)
			for range size {
				p.enqueue("")
			}
		}
		p.work(func(_ context.Context, j *queue.Job[string]) error {
			n := r.add("calls", 1)
			assert.NoError(t, j.SetProgress(n))
			r.Elapse(time.Until(time.Now().Add(time.Second).Truncate(time.Second)) + time.Duration(n%3-1))
			if n%2 == 0 {
				j.Tx().Put(fmt.Sprint("imported/", n), nil)
			}
			return nil
		}, queue.WithConcurrency(64))
		r.Elapse(20 * time.Second)
		require.Equal(t, 2*chunks*size, r.count("calls"))
		require.Empty(t, p.keysBelow("i/", progressPrefix))
	})
}

func TestProgressGivesWayNearAQuota(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var log logtest.Recorder
		c := fixture.NewClient(t, smallStore(t, 2).Endpoints(), client.Config{Logger: log.Logger(0)})
		defer func() { require.NoError(t, c.Close()) }()
		q, err := queue.Open[string](t.Context(), c, "q", queue.WithShards(1))
		require.NoError(t, err)
		id, err := q.Enqueue(t.Context(), "import")
		require.NoError(t, err)
		for i := 0; err == nil && i < 1000; i++ {
			_, err = c.Put(t.Context(), fmt.Sprint("filler/", i), make([]byte, 10<<10))
		}
		require.ErrorIs(t, err, client.ErrNoSpace)

		jobs, cleanup, err := q.Receive(t.Context(), 1)
		require.NoError(t, err)
		defer cleanup()
		require.NoError(t, jobs[0].SetProgress(1))
		time.Sleep(3 * time.Second)
		info, err := q.Get(t.Context(), id)
		require.NoError(t, err)
		require.Nil(t, info.Progress)
		require.Contains(t, log.String(), "no room to store the progress")
		require.NoError(t, jobs[0].Ack(t.Context()))
	})
}

func TestProgressOfAJobWithoutAWorker(t *testing.T) {
	j := queue.NewJob("import")
	require.NoError(t, j.SetProgress(map[string]int{"rows": 3}))
	require.ErrorIs(t, j.SetProgress(strings.Repeat("x", 4<<10)), queue.ErrTooLarge)
	require.ErrorContains(t, j.SetProgress(make(chan int)), "chan int")

	var progress struct{ Rows int }
	require.NoError(t, j.Progress(t.Context(), &progress))
	require.Equal(t, 3, progress.Rows)
	require.Error(t, j.Progress(t.Context(), new(string)))
}
