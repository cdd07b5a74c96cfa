package queue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/recipes/queue/internal/schema"
)

// deadWithKey makes a dead letter of the unique key "k".
func (p *process) deadWithKey(until ...queue.Until) queue.ID {
	id := p.enqueue("dead", queue.Unique("k", until...))
	require.NoError(p.rig.t, p.Bury(p.rig.t.Context(), id))
	return id
}

// storedBelow returns the queue's keys with a prefix, and their values.
func (p *process) storedBelow(prefix string) []client.KV {
	res, err := p.client.Get(p.rig.t.Context(), "q/q/"+prefix, client.Prefix())
	require.NoError(p.rig.t, err)
	return res.KVs
}

func (p *process) redriveLetters() int {
	n, err := p.Redrive(p.rig.t.Context(), queue.Filter{State: queue.Dead})
	require.NoError(p.rig.t, err)
	return n
}

func (p *process) requireNoLetters() {
	p.rig.t.Helper()
	require.Empty(p.rig.t, p.storedBelow(schema.DeadPrefix))
	require.Empty(p.rig.t, p.storedBelow(schema.PointerPrefix))
}

func TestEachKindOfLetterIsFoundByItsKey(t *testing.T) {
	errFailed := errors.New("failed")
	for name, handler := range map[string]func(context.Context, *process, *queue.Job[string]) error{
		"attempts": func(_ context.Context, _ *process, j *queue.Job[string]) error {
			return errors.Join(j.SetProgress("half"), errFailed)
		},
		"crashes": func(ctx context.Context, p *process, _ *queue.Job[string]) error {
			p.cut(time.Hour)
			<-ctx.Done()
			return ctx.Err()
		},
		"Repeat": func(_ context.Context, p *process, j *queue.Job[string]) error {
			if p.rig.add("runs", 1) > 1 {
				return queue.Discard(errFailed)
			}
			_, err := p.Repeat(j)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				open := func() *process { return r.open(queue.WithMaxAttempts(2), queue.WithMaxCrashes(1), every(time.Second)) }
				p := open()
				p.enqueue("", queue.Unique("k"))
				for range 3 {
					worker := open()
					worker.work(func(ctx context.Context, j *queue.Job[string]) error { return handler(ctx, worker, j) },
						queue.WithDrainTimeout(0))
				}
				r.Elapse(2 * time.Minute)
				require.Equal(t, 1, p.stats().Dead)
				require.True(t, p.remove("k"))
				p.requireNoLetters()
				require.Empty(t, p.storedBelow(schema.ProgressKey("")))
			})
		})
	}
}

func TestLettersOfKeysThatEndEarlyStay(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.deadWithKey(queue.Start())
		p.deadWithKey(queue.Window(time.Hour))
		require.Empty(t, p.storedBelow(schema.PointerPrefix))
		require.False(t, p.remove("k"))
		require.Equal(t, 2, p.stats().Dead)
	})
}

func TestAHandlerThatReplacesItsOwnJobDeletesTheKeysLetters(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.deadWithKey()
		p.enqueue("holder", queue.Unique("k"))
		repeat := func(opts ...queue.EnqueueOption) {
			got, release, err := p.Receive(t.Context(), 1)
			require.NoError(t, err)
			defer release()
			_, err = p.EnqueueTx(got[0].Tx(), "successor", opts...)
			require.NoError(t, err)
			require.NoError(t, got[0].Ack(t.Context()))
		}
		repeat(queue.Unique("k"))
		require.Equal(t, 1, p.stats().Dead)
		repeat(replacing("k")...)
		p.requireNoLetters()
		require.Equal(t, 1, p.stats().Ready)
	})
}

func TestAPointerGoesWithItsLetter(t *testing.T) {
	trim := func(limit queue.Option) func(*process, queue.ID) error {
		return func(p *process, _ queue.ID) error {
			last := p.enqueue("has no key")
			require.NoError(p.rig.t, p.Bury(p.rig.t.Context(), last))
			p.rig.open(limit).work(func(context.Context, *queue.Job[string]) error { return nil })
			p.rig.Elapse(time.Minute)
			_, err := p.CancelAll(p.rig.t.Context(), last)
			return err
		}
	}
	for name, remove := range map[string]func(*process, queue.ID) error{
		"Cancel": func(p *process, id queue.ID) error { return p.Cancel(p.rig.t.Context(), id) },
		"Purge": func(p *process, _ queue.ID) error {
			_, err := p.Purge(p.rig.t.Context(), queue.Filter{State: queue.Dead})
			return err
		},
		"Redrive": func(p *process, id queue.ID) error {
			_, err := p.Dead().Redrive(p.rig.t.Context(), id)
			return err
		},
		"count": trim(queue.WithDeadMaxCount(1)),
		"age":   trim(queue.WithDeadMaxAge(10 * time.Second)),
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open()
				id := p.deadWithKey()
				require.Len(t, p.storedBelow(schema.PointerPrefix), 1)
				require.NoError(t, remove(p, id))
				p.requireNoLetters()
			})
		})
	}
}

func TestAWorkerDeletesStrandedPointers(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		_, err := p.client.Delete(t.Context(), "q/q/"+schema.DeadKey(string(p.deadWithKey())))
		require.NoError(t, err)
		kept := p.deadWithKey()
		p.work(func(context.Context, *queue.Job[string]) error { return nil })
		r.Elapse(time.Second)
		pointers := p.storedBelow(schema.PointerPrefix)
		require.Len(t, pointers, 1)
		require.Equal(t, string(kept), schema.Record(pointers[0].Key))
	})
}

// A process that knows no pointers has redriven the letter, and has buried the job again.
func TestALetterThatNeedsNoPointer(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *process, queue.ID){
		"is redriven":         func(t *testing.T, p *process, _ queue.ID) { require.Equal(t, 1, p.redriveLetters()) },
		"is canceled":         func(t *testing.T, p *process, id queue.ID) { require.NoError(t, p.Cancel(t.Context(), id)) },
		"is found by its key": func(t *testing.T, p *process, _ queue.ID) { require.True(t, p.remove("k")) },
		"is redriven without one": func(t *testing.T, p *process, _ queue.ID) {
			_, err := p.client.Delete(t.Context(), "q/q/"+schema.PointerPrefix, client.Prefix())
			require.NoError(t, err)
			require.Equal(t, 1, p.redriveLetters())
		},
	} {
		t.Run(name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				p := r.open()
				id := p.deadWithKey()
				letter := p.storedBelow(schema.DeadPrefix)[0]
				item, err := schema.DecodeItem(schema.KV{Value: letter.Value})
				require.NoError(t, err)
				item.Pointed = false
				_, err = p.client.Delete(t.Context(), letter.Key)
				require.NoError(t, err)
				_, err = p.client.Put(t.Context(), letter.Key, item.Encode())
				require.NoError(t, err)

				test(t, p, id)
				p.requireNoLetters()
			})
		})
	}
}

// A tool that copies keys to another cluster does not keep their revisions.
func TestACopiedLetterIsNotVoid(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		p.deadWithKey()
		_, err := p.client.Put(t.Context(), p.storedBelow(schema.PointerPrefix)[0].Key, nil)
		require.NoError(t, err)
		require.Equal(t, 1, p.redriveLetters())
	})
}

func TestAVoidLetterIsLoggedAndIsNoDuplicate(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		p := r.open()
		var last queue.ID
		for range schema.LettersMax + 1 {
			p.deadWithKey()
		}
		p.enqueue("new", replacing("k")...)
		for letter, err := range p.Items(t.Context(), queue.Filter{State: queue.Dead}) {
			require.NoError(t, err)
			last = letter.ID
		}
		require.Zero(t, p.redriveLetters())
		p.requireNoLetters()
		require.Regexp(t, "deleted a dead letter instead of redriving it.*"+string(last), r.logged())
	})
}

func TestRemovalOfLettersSurvivesALoss(t *testing.T) {
	for _, fate := range []clienttest.Fate{clienttest.AnswerDropped, clienttest.RequestLost} {
		withRig(t, func(t *testing.T, r *rig) {
			p, wire := r.wired()
			p.deadWithKey()
			var late *clienttest.Call
			atFirstPut(wire, func(c *clienttest.Call) clienttest.Fate {
				late = c
				return fate
			})
			require.True(t, p.remove("k"))
			p.requireNoLetters()

			p.deadWithKey()
			r.Elapse(10 * time.Second)
			_, err := late.Deliver()
			require.NoError(t, err)
			require.Equal(t, 1, p.redriveLetters(), "a late copy leaves a later letter")
		})
	}
}

// Each race happens between the read of a call and its write.
func TestRacesForTheLettersOfAKey(t *testing.T) {
	type call func(context.Context, *process) error
	changes := map[string]call{
		"Replace": func(ctx context.Context, p *process) error {
			return waysToReplace["Enqueue"](ctx, p, replacing("k", queue.Delay(time.Hour)))
		},
		"CancelUnique": func(ctx context.Context, p *process) error {
			removed, err := p.CancelUnique(ctx, "k")
			assert.True(p.rig.t, removed)
			return err
		},
	}
	race := func(t *testing.T, r *rig, overtaken, overtaker call) {
		other := r.open()
		p, wire := r.wired()
		raced := false
		wire.Before(func(_ context.Context, c *clienttest.Call) clienttest.Fate {
			if !raced && c.Adds() {
				raced = true
				assert.NoError(t, overtaker(t.Context(), other))
			}
			return clienttest.Arrives
		})
		require.NoError(t, overtaken(t.Context(), p))
		require.True(t, raced)
		require.Zero(t, p.redriveLetters())
		require.Zero(t, p.stats().Ready)
		p.requireNoLetters()
	}
	redrive := func(ctx context.Context, p *process) error {
		_, err := p.Redrive(ctx, queue.Filter{State: queue.Dead})
		return err
	}
	for name, change := range changes {
		t.Run("a redrive overtakes "+name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.open().deadWithKey()
				race(t, r, change, redrive)
			})
		})
		t.Run(name+" overtakes a redrive", func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				r.open().deadWithKey()
				race(t, r, redrive, change)
			})
		})
		t.Run("a burial overtakes "+name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				id := r.open().enqueue("", queue.Unique("k"))
				race(t, r, change, func(ctx context.Context, p *process) error { return p.Bury(ctx, id) })
			})
		})
		t.Run("a job's whole life overtakes "+name, func(t *testing.T) {
			withRig(t, func(t *testing.T, r *rig) {
				race(t, r, change, func(ctx context.Context, p *process) error {
					id, err := p.Enqueue(ctx, "", queue.Unique("k"))
					return errors.Join(err, p.Bury(ctx, id))
				})
			})
		})
	}
}
