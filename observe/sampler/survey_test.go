package sampler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// describe writes the queues, topics and locks of each namespace, and then the gaps.
func describe(survey Survey) (out string) {
	for _, ns := range survey.Namespaces {
		var queues, topics, locks []string
		for _, q := range ns.Queues {
			queues = append(queues, q.Name)
		}
		for _, t := range ns.Topics {
			topics = append(topics, t.Name)
		}
		for _, l := range ns.Names.Locks {
			locks = append(locks, l.Name)
		}
		out += fmt.Sprintf("%q %v %v %v; ", ns.Prefix, queues, topics, locks)
	}
	for _, gap := range survey.Gaps {
		out += fmt.Sprintf("no %s %q %q; ", gap.Source, gap.Namespace, gap.Name)
	}
	return out
}

// fresh returns a survey that has seen all earlier writes.
func fresh(t *testing.T, s *Sampler) Survey {
	s.Refresh()
	_, err := s.Names(t.Context()) // it waits for the scan, however slow the machine is
	require.NoError(t, err)
	return s.Survey(t.Context())
}

func openQueue(t *testing.T, c *client.Client, name string) *queue.Queue[int] {
	q, err := queue.Open[int](t.Context(), c, name, queue.WithShards(1))
	require.NoError(t, err)
	return q
}

func TestSurveyFindsNamespaces(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client().Namespace("base/")
		s := start(t, c, Config{})
		require.Equal(t, `"" [] [] []; `, describe(fresh(t, s)))

		for _, namespace := range []string{"", "shop/", "shop/eu/", "app:"} {
			openQueue(t, c.Namespace(namespace), "mail")
			_, err := lock.New(c.Namespace(namespace), "db/"+strings.Trim(namespace, "/:")+"1", lock.WithOwner("me")).Acquire(ctx)
			require.NoError(t, err)
		}
		_, err := pubsub.Open[int](ctx, c.Namespace("feed"), "a/b", pubsub.Unlimited())
		require.NoError(t, err)
		_, err = openQueue(t, c.Namespace("shop/"), "mail").Enqueue(ctx, 1)
		require.NoError(t, err)
		survey := fresh(t, s)
		require.Equal(t, `"" [mail] [] [db/1]; "app:" [mail] [] [db/app1]; "feed" [] [a/b] []; "shop/" [mail] [] [db/shop1]; "shop/eu/" [mail] [] [db/shop/eu1]; `,
			describe(survey))
		require.Equal(t, []int{0, 1}, []int{survey.Namespaces[0].Queues[0].Ready, survey.Namespaces[3].Queues[0].Ready})
		require.False(t, survey.Restricted)

		shop := s.In("shop/")
		require.Same(t, s.In("shop/eu/"), shop.In("eu/"))
		require.Equal(t, `"" [mail] [] [db/shop1]; "eu/" [mail] [] [db/shop/eu1]; `, describe(shop.Survey(ctx)))
		tallies, err := shop.Namespaces(ctx)
		require.NoError(t, err)
		require.Equal(t, []Tally{{"", 1, 0, 1}, {"eu/", 1, 0, 1}}, tallies)
		awaitNames(t, shop, "lock db/shop1 me 1+0; lock eu/db/shop/eu1 me 1+0; [] []")

		require.NoError(t, queue.Delete(ctx, c.Namespace("shop/eu/"), "mail"))
		shop.Close() // which has no effect
		require.Equal(t, `"" [mail] [] [db/shop1 eu/db/shop/eu1]; `, describe(fresh(t, shop)))
	})
}

// The settings of topic topics/a in shop/ and of topic a in shop/topics/ would have the same key.
func TestSurveyFindsTopicsWithAmbiguousSettingsKeys(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		for namespace, name := range map[string]string{"shop/": "topics/a", "shop/topics/": "b", "app:": "forum/topics/c"} {
			_, err := pubsub.Open[int](t.Context(), c.Namespace(namespace), name, pubsub.Unlimited())
			require.NoError(t, err)
		}
		s := start(t, c, Config{})
		require.Equal(t, `"" [] [] []; "app:" [] [forum/topics/c] []; "shop/" [] [topics/a] []; "shop/topics/" [] [b] []; `, describe(fresh(t, s)))
		require.Equal(t, `"" [] [topics/a] []; "topics/" [] [b] []; `, describe(fresh(t, s.In("shop/"))))
	})
}

// The leased keys of workers and group members are no locks or services.
func TestConsumersHaveNoNames(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c := servertest.One(t).Client()
		q := openQueue(t, c.Namespace("shop/"), "mail")
		topic, err := pubsub.Open[int](ctx, c.Namespace("shop/"), "news", pubsub.Unlimited())
		require.NoError(t, errors.Join(err, topic.Group("g").Seek(ctx, pubsub.Earliest())))
		_, queueErr := q.Enqueue(ctx, 1)
		_, topicErr := topic.Publish(ctx, 1)
		require.NoError(t, errors.Join(queueErr, topicErr))
		handled := make(chan struct{}, 10)
		running.Go(func() {
			_ = q.Run(ctx, func(context.Context, *queue.Job[int]) error { handled <- struct{}{}; return nil })
		})
		running.Go(func() {
			_ = topic.Group("g").Run(ctx, func(context.Context, *pubsub.Msg[int]) error { handled <- struct{}{}; return nil })
		})
		<-handled
		<-handled
		names, err := start(t, c, Config{}).Names(ctx)
		require.NoError(t, err)
		require.Zero(t, names)
	})
}

func TestSurveyOfAUserWithFewPermissions(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
		root := connect(t, cluster, client.Config{Username: "root", Password: "secret"})
		for _, namespace := range []string{"", "shop/", "bank/"} {
			openQueue(t, root.Namespace(namespace), "team-a")
			openQueue(t, root.Namespace(namespace), "other")
		}
		grant := func(prefix string) error {
			return root.GrantPermission(ctx, "ann", client.Read, prefix, client.Prefix())
		}
		require.NoError(t, errors.Join(
			root.AddUser(ctx, "root", "secret"), root.GrantRole(ctx, "root", "root"), root.AddUser(ctx, "ann", "pw"), root.AddRole(ctx, "ann"),
			grant("shop/"), grant("q/team-"), grant("bank/q/other/"), root.GrantRole(ctx, "ann", "ann"), root.EnableAuth(ctx)))
		s := start(t, connect(t, cluster, client.Config{Username: "ann", Password: "pw"}), Config{User: "ann"})
		survey := fresh(t, s)
		require.Equal(t, `"" [team-a] [] []; "bank/" [other] [] []; "shop/" [other team-a] [] []; `, describe(survey))
		require.Equal(t, []bool{true, true, false}, []bool{survey.Restricted, s.In("bank/").Survey(ctx).Restricted, s.In("shop/").Survey(ctx).Restricted})
		sizes, err := s.Sizes(ctx, "shop/", "bank/")
		require.NoError(t, errors.Join(err, sizes[0].Err, sizes[1].Err))
		require.Equal(t, sizes[0].Keys, 2*sizes[1].Keys)

		require.NoError(t, root.RevokePermission(ctx, "ann", "shop/", client.Prefix()))
		require.Equal(t, `"" [team-a] [] []; "bank/" [other] [] []; `, describe(fresh(t, s)))
	})
}

func TestSurveyNamesWhatItLeavesOut(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		putMany(t, c, "many/topics/%04d", ListMax+2, `{"partitions":1,"retention":{}}`)
		putMany(t, c, "shop/q/broken%d/m/config", 1, `{"version":99}`)
		survey := fresh(t, start(t, c, Config{}))
		require.Len(t, survey.Namespaces[1].Topics, ListMax)
		require.Equal(t, `no queues "shop/" "broken0"; no topics "many/" ""; `, describe(Survey{Gaps: survey.Gaps}))
		require.ErrorIs(t, survey.Gaps[1].Err, ErrLimit)
		require.ErrorContains(t, survey.Gaps[1].Err, "2 of 5002")
	})
}

func TestSurveyEndsWithItsContext(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster := servertest.One(t)
		openQueue(t, cluster.Client().Namespace("shop/"), "mail")
		responds := make(chan struct{})
		s := start(t, connect(t, cluster, conformance.Intercept(func(ctx context.Context, _, _ any, send func() error) error {
			select {
			case <-responds:
			case <-ctx.Done():
			}
			return send()
		})), Config{})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		survey := s.Survey(ctx)
		require.Equal(t, `"" [] [] []; no namespaces "" ""; no locks "" ""; no queues "" ""; no topics "" ""; `, describe(survey))
		require.ErrorIs(t, survey.Gaps[0].Err, ErrScanning)
		close(responds)
		require.Equal(t, `"" [] [] []; "shop/" [mail] [] []; `, describe(fresh(t, s)))
	})
}

func TestSizeIsWhatTheQuotaCounts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ctx, c := t.Context(), servertest.One(t).Client()
		before, beforeErr := c.Usage(ctx)
		putMany(t, c.Namespace("base/"), "shop/%d", 10, "value")
		after, afterErr := c.Usage(ctx)
		sizes, err := start(t, c.Namespace("base/"), Config{}).Sizes(ctx, "shop/")
		require.NoError(t, errors.Join(beforeErr, afterErr, err))
		require.Equal(t, after.Used-before.Used, sizes[0].Bytes)
	})
}
