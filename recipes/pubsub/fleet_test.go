package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// count adds a message to the counter of its key, which must be at the message's value.
func count(tx *client.Tx, key string, value int) error {
	kv, err := tx.Get("count/" + key)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return err
	}
	if n, _ := strconv.Atoi(string(kv.Value)); n != value {
		return pubsub.Discard(fmt.Errorf("message %d of key %s came after %d others", value, key, n))
	}
	tx.Put("count/"+key, []byte(strconv.Itoa(value+1)))
	return nil
}

// fleetMember is a member on a client of its own.
type fleetMember struct {
	session *client.Session
	stop    context.CancelFunc
}

// Members join, stop and die while handlers fail, panic and hang. Every message has
// its effect once and in order, and only the cursors are left of the group.
func TestFleet(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		const keys, rounds = 20, 30
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		cl := servertest.One(t)
		c := cl.Client()
		topic, err := pubsub.Open[int](ctx, c, "t", pubsub.Interest())
		require.NoError(t, err)
		require.NoError(t, topic.Group("g").Seek(ctx, pubsub.Earliest()))
		handle := func(handling context.Context, m *pubsub.Msg[int]) error {
			switch luck := rand.New(rand.NewPCG(uint64(m.Value), uint64(m.Key[0]))).IntN(200); {
			case m.Attempt > 1 || luck > 20:
			case luck == 0:
				<-ctx.Done()
				return ctx.Err()
			case luck < 5:
				panic("first attempt")
			default:
				return errors.New("first attempt")
			}
			return m.Tx(handling, func(tx *client.Tx) error { return count(tx, m.Key, m.Value) })
		}
		var wg sync.WaitGroup
		var fleet []fleetMember
		rng := rand.New(rand.NewPCG(1, 0))
		for round := range rounds {
			if len(fleet) < 2 || rng.IntN(2) == 0 {
				own := fixture.NewClient(t, cl.Endpoints(), client.Config{})
				mine, err := pubsub.Open[int](ctx, own, "t")
				require.NoError(t, err)
				running, stop := context.WithCancel(ctx)
				session, err := own.NewSession(ctx)
				require.NoError(t, err)
				fleet = append(fleet, fleetMember{session, stop})
				wg.Go(func() {
					_ = mine.Group("g").Run(running, handle, pubsub.WithSession(session), pubsub.WithTimeout(time.Second), pubsub.WithMaxCrashes(rounds)) // ends with stop
				})
			} else {
				if rng.IntN(2) == 0 {
					require.NoError(t, fleet[0].session.Close(ctx)) // it dies
				}
				fleet[0].stop()
				fleet = fleet[1:]
			}
			for key := range keys {
				_, err := topic.Publish(ctx, round, pubsub.Key(string(rune('a'+key))))
				require.NoError(t, err)
			}
		}
		n := 0
		for ev, err := range c.Watch(ctx, "count/", client.Prefix(), client.FromRevision(1)) {
			require.NoError(t, err, "%d messages were handled", n)
			require.Equal(t, strconv.FormatInt(ev.KV.Version, 10), string(ev.KV.Value))
			if n++; n == keys*rounds {
				break
			}
		}
		for _, m := range fleet {
			m.stop()
		}
		wg.Wait()
		left, err := c.Get(ctx, "topic/t:group/g/", client.Prefix(), client.KeysOnly())
		require.NoError(t, err)
		require.Len(t, left.KVs, topic.Partitions()+1, "the cursors and the mark of the seek")
	})
}
