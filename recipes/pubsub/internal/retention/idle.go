package retention

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/recipes/internal/shared"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// Expire makes a pass if the topic has messages well beyond its maximum age. A reader calls it before it resolves its
// start, since the topic may have had no process to trim it. A failure is logged.
func Expire(ctx context.Context, t *store.Topic) {
	if t.Retention().Age > 0 {
		trimIf(ctx, t, overdue)
	}
}

// ExpireIn is Expire for a caller that has read the topic's state. It reports whether that state may be outdated now.
func ExpireIn(ctx context.Context, t *store.Topic, s *store.State) bool {
	if s.Retention.Age <= 0 || !overdue(s, time.Now()) {
		return false
	}
	Expire(ctx, t)
	return true
}

// trimIf makes an idle pass if the topic's state needs one. It leaves Interest to the topic's publishers and consumers,
// because a consumer may be about to be created.
func trimIf(ctx context.Context, t *store.Topic, needed func(*store.State, time.Time) bool) {
	limited, cancel := context.WithTimeout(ctx, passTimeout)
	defer cancel()
	err := whileOvertaken(limited, func() error {
		s, err := t.State(limited)
		if err != nil || !needed(&s, time.Now()) {
			return err
		}
		s.Retention.Interest = false
		_, err = runPass(limited, t, s, idlePass)
		return err
	})
	reportFailure(ctx, t.Reporter, err)
}

// runRound makes a pass for each idle topic of c's namespace that has a limit. It returns the number of topics.
func runRound(ctx context.Context, c *client.Client) (topics int, _ error) {
	res, err := c.Get(ctx, layout.TopicRegistry, client.Prefix())
	if err != nil {
		return 0, err
	}
	for _, kv := range res.KVs {
		s, err := store.ParseSettings(kv.Value)
		if err != nil || s.Retention.Age <= 0 && !limits(s.Retention).sized() {
			continue
		}
		t, err := store.NewHandle(c, strings.TrimPrefix(kv.Key, layout.TopicRegistry)).Refresh(ctx)
		if err == nil {
			trimIf(ctx, t, idle)
		} else if client.IsTransient(err) || ctx.Err() != nil {
			return len(res.KVs), err
		}
	}
	return len(res.KVs), nil
}

// rounds has the namespaces in which a client makes rounds.
type rounds struct{ namespaces sync.Map }

// startRounds makes rounds in c's namespace until it has no topics, c may not list them, or c is closed.
func startRounds(c *client.Client) {
	running := &client.Local[rounds](c).namespaces
	_, found := running.LoadOrStore(c.Prefix(), true)
	if found {
		return
	}
	_ = c.Go(func(ctx context.Context) { // a closed client trims nothing
		defer running.Delete(c.Prefix())
		pause := roundPause
		for backoff.Sleep(ctx, pause) {
			topics, err := runRound(ctx, c)
			if err == nil && topics == 0 || errors.Is(err, client.ErrPermissionDenied) {
				return
			}
			pause = roundPause + time.Duration(topics)*topicPause
		}
	})
}

// refusedRound is when a full store last caused a round in a namespace.
type refusedRound struct{ at atomic.Pointer[time.Time] }

// roundAfterRefusal makes a round for a publisher that was refused, unless its client has just made one.
func roundAfterRefusal(ctx context.Context, c *client.Client) {
	round, release := shared.NewRef(c, "", shared.Config[refusedRound]{Idle: refusedPause}).Hold()
	defer release()
	last := round.at.Load()
	if last != nil && time.Since(*last) < refusedPause {
		return
	}
	first := round.at.CompareAndSwap(last, new(time.Now()))
	if first {
		_, _ = runRound(ctx, c) // the publisher has its error, and a later refusal tries again
	}
}
