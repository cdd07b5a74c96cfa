package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// fullQuota is a state in which an operator follows advice.
type fullQuota struct {
	name      string
	store     bool // the store's quota is full, not that of the prefix
	noReserve bool
}

var fullQuotas = []fullQuota{
	{name: "prefix"},
	{name: "prefix and reserve", noReserve: true},
	{name: "store", store: true},
	{name: "store and reserve", store: true, noReserve: true},
}

// fullQuotaAdvice has the commands that the log, errors and the runbook recommend at a full quota. They run in this
// order, and the quota is filled again before each.
var fullQuotaAdvice = []struct {
	line         string
	frees        string // a prefix that has fewer keys afterwards
	needsReserve bool
}{
	{line: "queue cancel mail JOB", frees: "q/mail/i/"},
	{line: "queue cancel mail --unique=reminder", frees: "q/mail/u/"},
	{line: "queue redrive mail LETTER", frees: "q/mail/x/", needsReserve: true},
	{line: "queue purge mail --state=dead", frees: "q/mail/x/"},
	{line: "queue purge mail", frees: "q/mail/i/"},
	{line: "queue delete mail", frees: "q/mail/"},
	{line: "topic redrive orders billing --all", frees: "topic/orders:group/billing/dead/", needsReserve: true},
	{line: "topic dead orders shipping --purge --all", frees: "topic/orders:group/shipping/dead/"},
	{line: "topic trim orders --max-age=5s --max-bytes=100000", frees: "topic/orders:log/"},
	{line: "topic delete orders shipping", frees: "topic/orders:group/shipping/"},
	{line: "topic delete orders", frees: "topic/orders:"},
	{line: "del filler/ --prefix", frees: "filler/"},
}

func TestAdviceWorksAtAFullQuota(t *testing.T) {
	t.Parallel()
	for _, full := range testrun.Size(fullQuotas[:1], fullQuotas, fullQuotas) {
		t.Run(full.name, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, full.followAdvice)
		})
	}
}

func (f fullQuota) followAdvice(t *testing.T) {
	cluster := servertest.One(t, func(c *server.Config) {
		if f.store {
			c.QuotaBytes = 1 << 20
		}
	})
	sh := &shell{t, cluster.Endpoints()[0]}
	if !f.store {
		sh.must("", "quota", "set", "a/", "1MiB")
	}
	c := cluster.Client().Namespace("a/")
	count := func(prefix string) int64 {
		res, err := c.Get(t.Context(), prefix, client.Prefix(), client.CountOnly())
		require.NoError(t, err)
		return res.Count
	}
	ids := failJobsAndMessages(t, c)
	f.fill(t, c)
	limitDeadLetters(t, fixture.NewClient(t, cluster.Endpoints(), client.Config{}).Namespace("a/"))
	for _, row := range fullQuotaAdvice {
		f.fill(t, c)
		before := count(row.frees)
		args := strings.Fields(ids.Replace(row.line) + " --namespace=a/")
		if row.needsReserve && f.noReserve {
			require.Regexp(t, "delete .* raise", sh.fails(cmdutil.ExitError, args...))
			continue
		}
		code, _, errOut := sh.run("", args...)
		require.Equal(t, cmdutil.ExitOK, code, "%s: %s", row.line, errOut)
		require.Less(t, count(row.frees), before, row.line)
	}
}

func TestLocksBreakWarnsIfItCannotNotifyTheHolder(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		var full atomic.Bool
		refusePuts := func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
			if full.Load() && (&clienttest.Call{Req: req}).Puts() {
				return nil, rpctypes.ErrGRPCNoSpace
			}
			return next(ctx, req)
		}
		cluster := servertest.One(t, func(c *server.Config) {
			c.Extensions.UnaryInterceptors = append(c.Extensions.UnaryInterceptors, refusePuts)
		})
		held, err := lock.New(cluster.Client(), "l").Acquire(t.Context())
		require.NoError(t, err)
		full.Store(true)

		sh := &shell{t, cluster.Endpoints()[0]}
		code, _, errOut := sh.run("", "locks", "break", "l")
		require.Equal(t, cmdutil.ExitOK, code, errOut)
		require.ErrorIs(t, held.Release(t.Context()), lock.ErrDeleted)
		require.Contains(t, errOut, "deleted at once, without notifying its holder")
	})
}

// limitDeadLetters runs a member with a limit for dead letters, which has no flag. Its client has no session yet.
func limitDeadLetters(t *testing.T, c *client.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
	defer cancel()
	orders, err := pubsub.Open[int](ctx, c, "orders", pubsub.MaxAge(24*time.Hour))
	require.NoError(t, err)
	g := orders.Group("shipping")
	err = g.Run(ctx, func(context.Context, *pubsub.Msg[int]) error { return nil }, pubsub.WithDeadMaxCount(5))
	require.ErrorIs(t, err, context.DeadlineExceeded)
	left, err := g.DeadCount(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 5, left)
}

// fill writes until no further key fits, and then grows one key until no further byte fits.
func (f fullQuota) fill(t *testing.T, c *client.Client) {
	ctx := t.Context()
	if f.noReserve {
		ctx = client.WithReserve(ctx)
	}
	fits := func(key string, size int) bool {
		_, err := c.Delete(ctx, key) // the store would charge for both versions
		require.NoError(t, err)
		_, err = c.Put(ctx, key, make([]byte, size))
		if err != nil {
			require.ErrorIs(t, err, client.ErrNoSpace)
		}
		return err == nil
	}
	fits("filler/rest", 0)
	for size := 256 << 10; size > 0; {
		if !fits(fmt.Sprint("filler/", c.Seen()), size) {
			size /= 2
		}
	}
	rest := 0
	for step := 256; step > 0; step /= 2 {
		if fits("filler/rest", rest+step) {
			rest += step
		}
	}
	fits("filler/rest", rest)
}

// failJobsAndMessages leaves a backlog and dead letters in the queue "mail" and the topic "orders". It returns the IDs
// for JOB and LETTER.
func failJobsAndMessages(t *testing.T, c *client.Client) *strings.Replacer {
	ctx := t.Context()
	errDown := errors.New("down")
	mail, err := queue.Open[int](ctx, c, "mail")
	require.NoError(t, err)
	orders, err := pubsub.Open[int](ctx, c, "orders", pubsub.MaxAge(24*time.Hour))
	require.NoError(t, err)
	produce := func() (last queue.ID) {
		for i := range 10 {
			last, err = mail.Enqueue(ctx, i)
			require.NoError(t, err)
			_, err = orders.Publish(ctx, i)
			require.NoError(t, err)
		}
		return last
	}
	briefly := func() context.Context {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		t.Cleanup(cancel)
		return ctx
	}
	letter := produce()
	require.NoError(t, mail.Run(briefly(), func(context.Context, *queue.Job[int]) error { return queue.Discard(errDown) }))
	for _, name := range []string{"billing", "shipping"} {
		g := orders.Group(name)
		require.NoError(t, g.Seek(ctx, pubsub.Earliest()))
		err := g.Run(briefly(), func(context.Context, *pubsub.Msg[int]) error { return pubsub.Discard(errDown) })
		require.ErrorIs(t, err, context.DeadlineExceeded)
	}
	job := produce()
	_, err = mail.Enqueue(ctx, 0, queue.Unique("reminder"))
	require.NoError(t, err)
	return strings.NewReplacer("JOB", string(job), "LETTER", string(letter))
}
