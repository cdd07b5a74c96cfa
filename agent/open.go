package agent

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

const (
	cacheMax = 1024
	// idempotencyWindow is how long an Idempotency-Key is remembered at least.
	idempotencyWindow = 10 * time.Minute
)

// cache has opened queues or topics, so that concurrent requests share transactions and watches. The zero value is empty.
type cache[K comparable, V any] struct {
	mu     sync.Mutex
	values map[K]V
}

// use calls f with the value for a key. If its queue or topic has been deleted, use opens it once more.
func (c *cache[K, V]) use(key K, open func() (V, error), f func(V) error) (err error) {
	for range 2 {
		c.mu.Lock()
		v, ok := c.values[key]
		c.mu.Unlock()
		if !ok {
			if v, err = open(); err != nil {
				return err
			}
			v = c.add(key, v)
		}
		if err = f(v); !errors.Is(err, queue.ErrNoQueue) && !errors.Is(err, pubsub.ErrNoTopic) || typeOf(err) == errUncertain {
			break
		}
		c.mu.Lock()
		delete(c.values, key)
		c.mu.Unlock()
	}
	return err
}

// add returns the value that the cache has for the key afterwards. A full cache drops an arbitrary one.
func (c *cache[K, V]) add(key K, v V) V {
	c.mu.Lock()
	defer c.mu.Unlock()
	if first, ok := c.values[key]; ok {
		return first
	}
	if c.values == nil {
		c.values = make(map[K]V)
	}
	for other := range c.values {
		if len(c.values) < cacheMax {
			break
		}
		delete(c.values, other)
	}
	c.values[key] = v
	return v
}

type queueKey struct {
	name      string
	maxLength int
	mustExist bool
	// Of a worker:
	timeout time.Duration
	session *client.Session // nil for the client's default session
}

type topicKey struct {
	name   string
	maxAge time.Duration
}

// withQueue calls f with the request's queue, which it creates if necessary.
func (a *Agent) withQueue(ctx context.Context, r *request, f func(*queue.Queue[[]byte]) error) error {
	return a.useQueue(ctx, queueKey{name: r.name, maxLength: r.number("max-length")}, f)
}

// withExistingQueue calls f with the request's queue. A queue that does not exist has no jobs, so the error is errNoJob.
func (a *Agent) withExistingQueue(ctx context.Context, r *request, f func(*queue.Queue[[]byte]) error) error {
	err := a.useQueue(ctx, queueKey{name: r.name, mustExist: true}, f)
	if typeOf(err) == errNotFound {
		return errNoJob.errorf("%w", err)
	}
	return err
}

func (a *Agent) useQueue(ctx context.Context, key queueKey, f func(*queue.Queue[[]byte]) error) error {
	return a.queues.use(key, func() (*queue.Queue[[]byte], error) {
		ctx, cancel := context.WithTimeout(ctx, a.client.RequestTimeout())
		defer cancel()
		opts := []queue.Option{queue.WithCodec(client.Raw()), queue.WithMaxLength(key.maxLength)}
		if key.timeout > 0 {
			opts = append(opts, queue.WithTimeout(key.timeout))
		}
		if key.session != nil {
			opts = append(opts, queue.WithSession(key.session))
		}
		if key.mustExist {
			opts = append(opts, queue.MustExist())
		}
		return queue.Open[[]byte](ctx, a.client, key.name, opts...)
	}, f)
}

// withTopic calls f with the request's topic. It creates one only if the request says how long messages are kept.
func (a *Agent) withTopic(ctx context.Context, r *request, f func(*pubsub.Topic[[]byte]) error) error {
	key := topicKey{r.name, r.duration("max-age")}
	return a.topics.use(key, func() (*pubsub.Topic[[]byte], error) {
		ctx, cancel := context.WithTimeout(ctx, a.client.RequestTimeout())
		defer cancel()
		opts := []pubsub.Option{pubsub.WithCodec(client.Raw()), pubsub.WithDedupWindow(idempotencyWindow)}
		if key.maxAge > 0 {
			opts = append(opts, pubsub.MaxAge(key.maxAge))
		}
		t, err := pubsub.Open[[]byte](ctx, a.client, key.name, opts...)
		if errors.Is(err, pubsub.ErrUnbounded) {
			return nil, errNotFound.errorf("topic %q does not exist; the parameter max-age, such as max-age=24h, creates it", key.name)
		}
		return t, err
	}, f)
}
