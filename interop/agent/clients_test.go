package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/interop/harness"
	"github.com/latchkey-go/latchkey/recipes/lock"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

// promise is the longest time for which the agent promises a hold.
const promise = 10 * time.Second

// longTTL outlasts every test, so a hold that moves on has not waited for a lease.
const longTTL = "--ttl=10m"

func newParallelSite(t *testing.T, members int) *site {
	t.Parallel()
	return newSite(t, harness.Config{Kind: harness.Latchkey, Members: members})
}

func TestClientsKeepValuesAndReportErrors(t *testing.T) {
	s := newParallelSite(t, 1)
	dir := t.TempDir()
	url, token := "unix://"+filepath.Join(dir, "s"), filepath.Join(dir, "token")
	require.NoError(t, os.WriteFile(token, []byte("secret"), 0o600))
	s.agent(longTTL, "--listen="+url, "--token-file="+token)
	only := map[string]string{"python": "forking", "asyncio": "forking", "node": "early"}
	eachLanguage(s, func(p *programs) {
		p.env = []string{"LATCHKEY_AGENT_TOKEN=secret\r\n"}
		for _, scenario := range []string{"values", "failures", "raising", "nested", "slashed", only[p.language]} {
			p.start(url, scenario).succeed()
		}
	})
}

func TestClientKeepsACollectedHoldUntilItIsKilled(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		holder := p.start(a.URL, "collected").expect("held")
		waiter := p.start(a.URL, "lock")
		pause(s.ctx, promise+2*time.Second)
		p.expectFenced(0, 0)
		holder.kill()
		waiter.expect("held")
	})
}

// Guarantee of agent: Python and Node clients.
func TestBlockedClientLosesItsHoldAndKnowsIt(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) {
		holder := p.start(a.URL, "blocked").expect("held")
		p.start(a.URL, "lock").expect("held")
		require.NoError(p.t, holder.in.Close())
		holder.succeed()
		p.expectFenced(2, 1) // the write that it makes on purpose
	})
}

func TestBusyClientReleasesItsLock(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	eachLanguage(s, func(p *programs) { p.start(a.URL, "busy").succeed() })
}

// Guarantee of agent: Blocked runtimes.
func TestHandlerThatBlocksItsRuntimeCompletesItsJob(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	const block = "BLOCK_SECONDS=40" // well beyond the 20 s after which a stream without pings loses its locks
	node := newPrograms(s.ctx, t, "node")
	node.name = "confirming"
	node.env = []string{block, "CONFIRM=1"}
	confirming := node.start(a.URL, "blocking")
	eachLanguage(s, func(p *programs) {
		p.env = []string{block}
		p.start(a.URL, "blocking").succeed()
	})
	confirming.succeed()
}

func TestBlockedNodeKeepsItsHoldsUnlessItWasToldToStop(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	var callers []*caller
	for _, scenario := range []string{"confirming", "halfway", "aborting"} {
		p := newPrograms(s.ctx, t, "node")
		p.name = scenario
		callers = append(callers, p.start(a.URL, scenario))
	}
	for _, c := range callers {
		c.succeed()
	}
}

func TestClientsReportALossWhileTheHandlerHangs(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	var workers []*caller
	for language := range languages {
		workers = append(workers, newPrograms(s.ctx, t, language).start(a.URL, "hanging").expect("held"))
	}
	a.Kill()
	for _, worker := range workers {
		worker.succeed()
	}
}

func TestSubscriberWithMaxAgeGetsAGapAfterItsTopicIsDeleted(t *testing.T) {
	s := newParallelSite(t, 1)
	a := s.agent(longTTL)
	g, _ := threeLanguages(s)
	eachLanguage(s, func(p *programs) {
		subscriber := p.start(a.URL, "deleted").expect("subscribed")
		require.NoError(p.t, pubsub.Delete(s.ctx, g.client, p.name))
		subscriber.succeed()
	})
}

func TestSubscriberGetsNoGapAfterItsLastMessageIsTrimmed(t *testing.T) {
	for language := range languages {
		t.Run(language, func(t *testing.T) {
			s := newParallelSite(t, 1)
			a := s.agent(longTTL)
			g, _ := threeLanguages(s)
			p := newPrograms(s.ctx, t, language)
			topic, err := pubsub.Open[int](s.ctx, g.client, p.name, pubsub.Unlimited())
			require.NoError(t, err)
			subscriber := p.start(a.URL, "trimmed").expect("subscribed")
			require.NoError(t, a.Signal(syscall.SIGTERM))
			require.NoError(t, a.Wait())

			_, err = topic.Publish(s.ctx, 2)
			require.NoError(t, err)
			require.NoError(t, topic.SetRetention(s.ctx, pubsub.Retention{Messages: 1}))
			trimmed, err := topic.Trim(s.ctx)
			require.NoError(t, err)
			require.Greater(t, trimmed.Before.Revision, client.Revision(1))
			require.NoError(t, g.client.Compact(s.ctx, g.client.Seen()))
			require.NoError(t, a.Start(s.ctx))
			subscriber.succeed()
		})
	}
}

// contest is a holder at one agent and a waiter at another, for a lock and a leadership in each language.
type contest struct {
	*site
	failing          *harness.Agent
	holders, waiters []*caller
}

func newContest(t *testing.T, members int, ttl string) *contest {
	c := &contest{site: newParallelSite(t, members)}
	c.failing = c.agent(ttl)
	healthy := c.agent(longTTL)
	for language := range languages {
		for _, scenario := range []string{"lock", "lead"} {
			p := newPrograms(c.ctx, t, language)
			p.name += "-" + scenario
			c.holders = append(c.holders, p.start(c.failing.URL, scenario))
		}
	}
	for _, holder := range c.holders {
		holder.expect("held")
		c.waiters = append(c.waiters, holder.start(healthy.URL, holder.scenario))
	}
	return c
}

func (c *contest) holdersSay(line string) {
	for _, holder := range c.holders {
		holder.expect(line).succeed()
	}
}

func (c *contest) waitersStillWait() {
	for _, holder := range c.holders {
		holder.expectFenced(1, 0)
	}
}

func (c *contest) waitersSucceed() {
	for _, waiter := range c.waiters {
		waiter.expect("held").expectFenced(2, 0)
	}
}

// Guarantee of agent: Python and Node clients.
func TestClientsAreToldOfSilenceBeforeAnotherHolds(t *testing.T) {
	c := newContest(t, 1, longTTL)
	require.NoError(t, c.failing.Signal(syscall.SIGSTOP))
	c.holdersSay("lost")
	c.waitersStillWait()
	require.NoError(t, c.failing.Signal(syscall.SIGCONT))
	c.waitersSucceed()
}

func TestClientsAreToldOfAKilledAgent(t *testing.T) {
	c := newContest(t, 1, "--ttl=8s")
	c.failing.Kill()
	c.holdersSay("lost")
	c.waitersSucceed()
}

func TestClientsAreToldOfAnOutage(t *testing.T) {
	c := newContest(t, 1, "--ttl=6s")
	require.NoError(t, c.Members[0].Kill())
	c.holdersSay("lost")
	require.NoError(t, c.Members[0].Start(c.ctx))
	c.waitersSucceed()
}

func TestClientsOutliveTheLeaderAndReleaseAfterSIGTERM(t *testing.T) {
	c := newContest(t, 3, longTTL)
	leader, err := c.Leader(c.ctx)
	require.NoError(t, err)
	require.NoError(t, c.Members[leader].Kill())
	for post(c.ctx, c.failing, "enqueue/q", "", "") != 201 {
		require.True(t, pause(c.ctx, 100*time.Millisecond))
	}
	c.waitersStillWait()
	require.NoError(t, c.failing.Signal(syscall.SIGTERM))
	c.holdersSay("released")
	c.waitersSucceed()
	require.NoError(t, c.failing.Wait())
}

// Guarantee of agent: Draining.
func TestDrainServesHandlersAndLeavesOthersToTheNextAgent(t *testing.T) {
	s := newParallelSite(t, 1)
	eachLanguage(s, func(p *programs) {
		a := s.agent(longTTL, "--drain=10m")
		unrelated := p.start(a.URL, "unrelated").expect("idle")
		holder := p.start(a.URL, "nesting").expect("held") // of a lock that the handler needs
		worker := p.start(a.URL, "delegating").expect("held")
		require.NoError(p.t, a.Signal(syscall.SIGTERM))
		worker.expect("served")
		holder.succeed()

		require.NoError(p.t, unrelated.in.Close())
		unrelated.expect("refused")
		require.NoError(p.t, worker.in.Close())
		worker.succeed()
		require.NoError(p.t, a.Wait())
		require.NoError(p.t, a.Start(s.ctx))
		unrelated.succeed()
	})
}

// catchUp returns when the files have everything that is in the file "added" now.
func (p *programs) catchUp(files ...string) {
	added := p.progress("added")
	for _, file := range files {
		p.await("work is lost from "+file, func() bool {
			handled := p.progress(file)
			return !slices.ContainsFunc(slices.Collect(maps.Keys(added)), func(key string) bool { return handled[key] < added[key] })
		})
	}
}

// advance returns when new work has been added and handled.
func (p *programs) advance(files ...string) {
	before := len(p.read("added"))
	p.await("nothing is added", func() bool { return len(p.read("added")) >= before+8 })
	p.catchUp(files...)
}

// Guarantee of agent: Python and Node clients.
func TestClientsLoseNoWorkAndKeepKeysInOrder(t *testing.T) {
	s := newParallelSite(t, 3)
	a := s.agent("--ttl=4s", "--drain=1s")
	var producers, workers, subscribers []*caller
	for language := range languages {
		p := newPrograms(s.ctx, t, language)
		producers = append(producers, p.start(a.URL, "produce"))
		workers = append(workers, p.start(a.URL, "work"))
		subscribers = append(subscribers, p.start(a.URL, "subscribe"))
	}
	restart := func(members ...*harness.Member) {
		for _, m := range members {
			require.NoError(t, m.Kill())
		}
		if len(members) > 1 {
			pause(s.ctx, 5*time.Second) // longer than the lease
		}
		var starting sync.WaitGroup
		defer starting.Wait()
		for _, m := range members {
			starting.Go(func() { assert.NoError(t, m.Start(s.ctx)) })
		}
	}
	for _, fault := range []func(){
		func() {},
		func() {
			for i, worker := range workers {
				worker.kill()
				workers[i] = worker.start(a.URL, "work")
			}
		},
		func() {
			a.Kill()
			require.NoError(t, a.Start(s.ctx))
		},
		func() {
			leader, err := s.Leader(s.ctx)
			require.NoError(t, err)
			restart(s.Members[leader])
		},
		func() { restart(s.Members...) },
		func() { require.NoError(t, errors.Join(a.Signal(syscall.SIGTERM), a.Wait(), a.Start(s.ctx))) },
	} {
		fault()
		for _, p := range producers {
			p.advance("jobs", "messages", "events")
		}
	}
	for _, p := range producers {
		p.terminate()
		p.catchUp("jobs", "messages", "events")
	}
	for _, c := range slices.Concat(workers, subscribers) {
		c.terminate()
	}
}

// goCaller is the scenarios' part for Go, which uses the recipes without an agent.
type goCaller struct {
	*programs
	client *client.Client
}

// threeLanguages returns a caller in Go and one for each client. They share a name and a directory.
func threeLanguages(s *site) (goCaller, []*programs) {
	c, err := client.New(client.Config{Endpoints: s.Endpoints(), SessionTTL: time.Minute})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = c.Close() })
	shared := newPrograms(s.ctx, s.t, "go")
	var others []*programs
	for language := range languages {
		p := *shared
		p.language = language
		others = append(others, &p)
	}
	return goCaller{shared, c}, others
}

func (g goCaller) append(file string, words ...any) error {
	f, err := os.OpenFile(g.path(file), os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(f, words...)
	return errors.Join(err, f.Close())
}

func TestThreeLanguagesContendForOneLock(t *testing.T) {
	const rounds = 30
	s := newParallelSite(t, 1)
	g, others := threeLanguages(s)
	contenders := 1 + len(others)
	require.NoError(t, os.WriteFile(g.path("count"), []byte("0"), 0o600))
	var callers []*caller
	for i := range rounds {
		held, err := lock.New(g.client, g.name).Acquire(s.ctx)
		require.NoError(t, err)
		if i == 0 { // all start together
			for _, p := range others {
				callers = append(callers, p.start(s.agent(longTTL).URL, "count"))
			}
			g.await("the others do not wait", func() bool {
				keys, err := g.client.Get(s.ctx, g.name+"/", client.Prefix())
				return err == nil && len(keys.KVs) == contenders
			})
		}
		count, err := os.ReadFile(g.path("count"))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(g.path("count"), []byte(strconv.Itoa(g.number(string(count))+1)), 0o600))
		require.NoError(t, g.append("fenced", int64(held.Token())))
		require.NoError(t, held.Release(s.ctx))
	}
	for _, c := range callers {
		c.succeed()
	}
	count, err := os.ReadFile(g.path("count"))
	require.NoError(t, err)
	require.Equal(t, contenders*rounds, g.number(string(count)))
	g.expectFenced(contenders*rounds, 0)
}

// step is the value of the scenarios' jobs and messages.
type step struct {
	Key string `json:"key"`
	N   int    `json:"n"`
}

func TestThreeLanguagesShareAQueueAndAGroup(t *testing.T) {
	s := newParallelSite(t, 1)
	g, others := threeLanguages(s)
	q, err := queue.Open[step](s.ctx, g.client, g.name)
	require.NoError(t, err)
	topic, err := pubsub.Open[step](s.ctx, g.client, g.name, pubsub.MaxAge(time.Hour))
	require.NoError(t, err)
	var working sync.WaitGroup
	defer working.Wait()
	ctx, stop := context.WithCancel(s.ctx)
	defer stop()
	working.Go(func() {
		_ = q.Run(ctx, func(_ context.Context, j *queue.Job[step]) error {
			return g.append("jobs", "go", j.Value.Key, j.Value.N)
		})
	})
	working.Go(func() {
		_ = topic.Group("g").Run(ctx, func(_ context.Context, m *pubsub.Msg[step]) error {
			return g.append("messages", "go", m.Value.Key, m.Value.N)
		})
	})
	var producers []*caller
	for _, p := range others {
		a := s.agent(longTTL)
		p.start(a.URL, "work")
		producers = append(producers, p.start(a.URL, "produce"))
	}

	allAreIn := func(file string) bool {
		seen := make(map[string]bool)
		for _, line := range g.read(file) {
			seen[line[0]] = true
		}
		return len(seen) == 1+len(others)
	}
	n := 0
	g.await("a language gets no work", func() bool {
		n++
		v := step{Key: "go-" + strconv.Itoa(n)} // new keys reach every shard and partition
		_, err := q.Enqueue(s.ctx, v, queue.Group(v.Key))
		require.NoError(t, err)
		_, err = topic.Publish(s.ctx, v, pubsub.Key(v.Key))
		require.NoError(t, err)
		require.NoError(t, g.append("added", "go", v.Key, v.N))
		return n > 40 && allAreIn("added") && allAreIn("jobs") && allAreIn("messages")
	})
	for _, p := range producers {
		p.terminate()
	}
	g.catchUp("jobs", "messages")
}
