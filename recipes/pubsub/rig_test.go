package pubsub_test

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

type handlerFunc = func(context.Context, *pubsub.Msg[string]) error

// groupRig is a topic "t" with a group "g" in virtual time. It records what its processes log and report.
type groupRig struct {
	*testing.T
	cluster *fixture.Member
	client  *client.Client
	topic   *pubsub.Topic[string]
	group   *pubsub.Group[string]
	batches int // if not zero, members use Batches of this size
	events  counts
}

func inGroupBubble(t *testing.T, partitions int, test func(r *groupRig)) {
	bubble.Test(t, func(t *testing.T) {
		r := &groupRig{T: t, cluster: fixture.Start(t)}
		r.client = r.cluster.Client()
		r.topic = r.open(r.client, pubsub.Unlimited(), pubsub.WithPartitions(partitions))
		r.group = r.topic.Group("g")
		test(r)
	})
}

func (r *groupRig) open(c *client.Client, opts ...pubsub.Option) *pubsub.Topic[string] {
	topic, err := pubsub.Open[string](r.Context(), c, "t", opts...)
	require.NoError(r, err)
	return topic
}

func (r *groupRig) publish(key string, values ...string) {
	for _, v := range values {
		_, err := r.topic.Publish(r.Context(), v, pubsub.Key(key))
		require.NoError(r, err)
	}
}

// publishKeys publishes a value under each of n keys.
func (r *groupRig) publishKeys(n int, value string) {
	for i := range n {
		r.publish(fmt.Sprint("key ", i), value)
	}
}

// process is a client that the test can cut off or kill.
type process struct {
	*client.Client
	cut  func(time.Duration)
	stop context.CancelFunc
	done chan struct{}
	err  error // readable once done is closed
}

func (r *groupRig) process() *process {
	p := &process{}
	p.Client, p.cut = r.cluster.ClientWith(client.Config{Logger: slog.New(slog.NewTextHandler(&r.events, nil)), Hooks: hooks.Set{
		Begin: func(ctx context.Context, a hooks.Activity) (context.Context, func(hooks.Result)) {
			r.events.add("begin "+string(a.Kind), 1)
			return ctx, func(res hooks.Result) { r.events.add(string(a.Kind)+" "+string(res.Outcome), 1) }
		},
		Drop: func(d hooks.Drop) { r.events.add("drop "+string(d.Reason), int(d.Count)) },
	}})
	return p
}

// start runs f until stop is called or the test ends. It returns once f waits, so a group that f creates exists by then.
func (r *groupRig) start(p *process, f func(context.Context) error) *process {
	ctx, stop := context.WithCancel(r.Context())
	done := make(chan struct{})
	p.stop, p.done = stop, done
	r.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		p.err = f(ctx)
	}()
	synctest.Wait()
	return p
}

// join starts a member in a process of its own.
func (r *groupRig) join(h handlerFunc, opts ...pubsub.RunOption) *process {
	p := r.process()
	g := r.open(p.Client).Group("g")
	return r.start(p, func(ctx context.Context) error { return runOrBatches(ctx, g, r.batches, h, opts) })
}

// runOrBatches is Run, or if size is not zero, a loop over Batches that calls h for each message.
func runOrBatches[T any](ctx context.Context, g *pubsub.Group[T], size int, h func(context.Context, *pubsub.Msg[T]) error, opts []pubsub.RunOption) error {
	if size == 0 {
		return g.Run(ctx, h, opts...)
	}
	for b, err := range g.Batches(ctx, size, 10*time.Millisecond, opts...) {
		if err != nil {
			return err
		}
		for _, m := range b.Messages {
			if err := h(b.Context(), m); err != nil {
				b.Fail(err)
				break
			}
		}
	}
	return nil
}

func (r *groupRig) loseSession(p *process) {
	s, err := p.Session(r.Context())
	require.NoError(r, err)
	require.NoError(r, r.client.Revoke(r.Context(), s.ID()))
}

// kill ends a process without a word to the cluster, and its lease at once.
func (r *groupRig) kill(p *process) {
	s, err := p.Session(r.Context())
	require.NoError(r, err)
	p.cut(time.Hour)
	require.NoError(r, r.client.Revoke(r.Context(), s.ID()))
	require.NoError(r, p.Close())
}

func (r *groupRig) lag() pubsub.Lag {
	lag, err := r.group.Lag(r.Context())
	require.NoError(r, err)
	return lag
}

// shares returns how many partitions each member owns.
func (r *groupRig) shares() (shares []int) {
	for _, m := range r.lag().Members {
		shares = append(shares, m.Partitions)
	}
	return shares
}

func (r *groupRig) letters() (letters []*pubsub.DeadLetter[string]) {
	for l, err := range r.group.Dead(r.Context()) {
		require.NoError(r, err)
		letters = append(letters, l)
	}
	return letters
}

func (r *groupRig) deadValues() (values []string) {
	for _, l := range r.letters() {
		values = append(values, l.Msg.Value)
	}
	return values
}

// work is a handler's work, which takes d unless ctx ends.
func work(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func backoffOf(d time.Duration) pubsub.RunOption {
	return pubsub.WithBackoff(func(int) time.Duration { return d })
}

// counts counts events by name. As a writer it counts lines of a log.
type counts struct {
	mu sync.Mutex // protects n
	n  map[string]int
}

func (c *counts) add(name string, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.n == nil {
		c.n = make(map[string]int)
	}
	c.n[name] += n
	return c.n[name]
}

func (c *counts) Write(line []byte) (int, error) {
	times := 1
	if match := summary.FindSubmatch(line); match != nil {
		times, _ = strconv.Atoi(string(match[1])) // it has only digits
	}
	c.add(string(line), times)
	return len(line), nil
}

// of returns the count of the events whose names contain text.
func (c *counts) of(text string) (total int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, n := range c.n {
		if strings.Contains(name, text) {
			total += n
		}
	}
	return total
}

// summary matches a line of the log that stands for several records.
var summary = regexp.MustCompile(` times=(\d+)`)
