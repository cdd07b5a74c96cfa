package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// consumerKind is a group or a durable subscription.
type consumerKind struct {
	// run handles messages until ctx ends.
	run    func(ctx context.Context, topic *pubsub.Topic[string], name string) error
	lag    func(r *groupRig, name string) (pubsub.Lag, error)
	remove func(r *groupRig, name string) error
}

// otherConsumers has the kinds by their names in errors.
var otherConsumers = map[string]consumerKind{
	"group": {
		run: func(ctx context.Context, topic *pubsub.Topic[string], name string) error {
			return topic.Group(name).Run(ctx, func(context.Context, *pubsub.Msg[string]) error { return nil }, pubsub.From(pubsub.Latest()))
		},
		lag:    func(r *groupRig, name string) (pubsub.Lag, error) { return r.topic.Group(name).Lag(r.Context()) },
		remove: func(r *groupRig, name string) error { return r.topic.Group(name).Delete(r.Context()) },
	},
	"durable subscription": {
		run: func(ctx context.Context, topic *pubsub.Topic[string], name string) error {
			for _, err := range topic.Subscribe(ctx, pubsub.Durable(name)) {
				if err != nil {
					return err
				}
			}
			return nil
		},
		lag:    func(r *groupRig, name string) (pubsub.Lag, error) { return r.topic.DurableLag(r.Context(), name) },
		remove: func(r *groupRig, name string) error { return r.topic.DeleteDurable(r.Context(), name) },
	},
}

// catchUp runs a consumer for a moment. A new one begins with the next message.
func (k consumerKind) catchUp(r *groupRig, name string) {
	ctx, cancel := context.WithTimeout(r.Context(), 100*time.Millisecond)
	defer cancel()
	_ = k.run(ctx, r.topic, name) // it ends with ctx
	require.Zero(r, k.lagOf(r, name).Messages)
}

func (k consumerKind) lagOf(r *groupRig, name string) pubsub.Lag {
	lag, err := k.lag(r, name)
	require.NoError(r, err)
	return lag
}

func forEachConsumerKind(t *testing.T, test func(r *groupRig, noun string, kind consumerKind)) {
	for noun, kind := range otherConsumers {
		t.Run(noun, func(t *testing.T) {
			inGroupBubble(t, 2, func(r *groupRig) { test(r, noun, kind) })
		})
	}
}

func succeed(context.Context, *pubsub.Msg[string]) error { return nil }

// redriveAll redrives the group's letters up to the first error.
func (r *groupRig) redriveAll() (redriven int, _ error) {
	letters := r.letters()
	for i, l := range letters {
		if err := r.group.Redrive(r.Context(), l); err != nil {
			return i, err
		}
	}
	return len(letters), nil
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedriveKeepsWhatAnotherConsumerNeeds(t *testing.T) {
	cases := map[string]pubsub.Retention{
		"messages": {Messages: 12},
		"bytes":    {Bytes: 16 << 10},
		"interest": {Bytes: 16 << 10, Interest: true},
	}
	for name, limits := range testrun.Sample(cases, "interest") {
		t.Run(name, func(t *testing.T) {
			forEachConsumerKind(t, func(r *groupRig, noun string, kind consumerKind) {
				r.buryAll(40, strings.Repeat("x", 1000), limits)
				kind.catchUp(r, "other")
				r.publish("k", "needed")
				r.join(succeed)
				n, err := r.redriveAll()
				require.Equal(r, 11, n)
				require.ErrorIs(r, err, context.DeadlineExceeded)
				require.ErrorContains(r, err, noun+` "other" has not handled`)
				require.ErrorContains(r, err, "is unused, delete it")
				r.lostByTrim()
				require.Zero(r, kind.lagOf(r, "other").Trimmed)

				kind.catchUp(r, "other")
				_, err = r.redriveAll()
				require.NoError(r, err, "a stopped consumer does not need the copies")
				require.Zero(r, r.lostByTrim())
				require.Zero(r, kind.lagOf(r, "other").Trimmed, "nor has it lost them")
			})
		})
	}
}

func TestRedriveKeepsAMessageThatIsPublishedMeanwhile(t *testing.T) {
	forEachConsumerKind(t, func(r *groupRig, noun string, kind consumerKind) {
		letters := r.buryAll(40, "dead", pubsub.Retention{Messages: 8})
		kind.catchUp(r, "other")
		r.join(succeed)
		for _, l := range letters[:20] {
			require.NoError(r, r.group.Redrive(r.Context(), l))
		}
		r.publish("k", "needed")
		n, err := r.redriveAll()
		require.Equal(r, 6, n, "7, less the publishers' margin")
		require.ErrorContains(r, err, noun+` "other"`)
		r.lostByTrim()
		require.Zero(r, kind.lagOf(r, "other").Trimmed)

		require.NoError(r, kind.remove(r, "other"))
		_, err = r.redriveAll()
		require.NoError(r, err)
	})
}

func TestTrimmedCopiesAreNoGap(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		r.buryAll(10, "dead", pubsub.Retention{Messages: 4})
		otherConsumers["durable subscription"].catchUp(r, "d")
		r.join(succeed)
		_, err := r.redriveAll()
		require.NoError(r, err)
		require.Zero(r, r.lostByTrim())
		r.compact()
		r.publish("k", "end")
		require.Equal(r, []string{"end"}, untilEnd(r.T, r.topic.Subscribe(r.Context(), pubsub.Durable("d"))))
	})
}

func TestRedriveKeepsWhatIsLeftForAConsumerThatHasLostMessages(t *testing.T) {
	forEachConsumerKind(t, func(r *groupRig, noun string, kind consumerKind) {
		const limit = 640
		r.buryAll(2, "dead", pubsub.Retention{Messages: limit})
		kind.catchUp(r, "other")
		r.join(succeed)
		r.publishKeys(limit+40, "new")
		r.lostByTrim()
		require.Positive(r, kind.lagOf(r, "other").Trimmed)

		var traffic fixture.Traffic
		counted, _ := r.cluster.ClientWith(traffic.Config())
		r.group = r.open(counted).Group("g")
		ctx, cancel := context.WithTimeout(r.Context(), time.Millisecond)
		defer cancel()
		require.ErrorContains(r, r.group.Redrive(ctx, r.letters()[0]), noun+` "other"`)
		require.Less(r, traffic.Keys.Load(), int64(limit/4), "the history has the size of most of the backlog")

		r.trimAll()
		require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Messages: limit}))
		_, err := r.redriveAll()
		require.NoError(r, err, "it needs nothing that is gone")
	})
}

func TestRedriveNamesAGroupWhoseKeyIsBlocked(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		r.buryAll(20, "dead", pubsub.Retention{Messages: 8})
		r.join(succeed)
		r.start(r.process(), func(ctx context.Context) error {
			fail := func(context.Context, *pubsub.Msg[string]) error { return errors.New("refused") }
			return r.topic.Group("other").Run(ctx, fail, pubsub.From(pubsub.Latest()), backoffOf(time.Hour))
		})
		time.Sleep(time.Second)
		r.publish("k", "bad")
		n, err := r.redriveAll()
		require.Equal(r, 7, n)
		require.ErrorContains(r, err, `group "other" has not handled`)
		require.ErrorContains(r, err, "keeps retrying that message")
	})
}

// redriveAfter redrives a letter, and calls meanwhile between the first measurement and its commit.
func (r *groupRig) redriveAfter(l *letter, meanwhile func()) error {
	var once sync.Once
	c, _ := r.cluster.ClientWith(conformance.Intercept(func(_ context.Context, req, _ any, send func() error) error {
		if (&clienttest.Call{Req: req}).Puts() && strings.Contains(fmt.Sprint(req), "redriven") {
			once.Do(meanwhile)
		}
		return send()
	}))
	return r.open(c).Group("g").Redrive(r.Context(), l)
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedriveNoticesWhatHappensBeforeItsCommit(t *testing.T) {
	seek := func(name string) func(*groupRig) {
		return func(r *groupRig) { require.NoError(r, r.topic.Group(name).Seek(r.Context(), pubsub.Earliest())) }
	}
	cases := map[string]struct {
		limits    pubsub.Retention
		meanwhile func(*groupRig)
	}{
		`group "new"`:   {pubsub.Retention{Messages: 4}, seek("new")},
		`group "other"`: {pubsub.Retention{Messages: 4}, seek("other")},
		`durable subscription "new"`: {pubsub.Retention{Messages: 4}, func(r *groupRig) {
			for _, err := range r.topic.Subscribe(r.Context(), pubsub.Durable("new", pubsub.Earliest())) {
				require.NoError(r, err)
				break
			}
		}},
		`group "g"`: {pubsub.Retention{Bytes: 100}, func(r *groupRig) { r.publish("k", "smaller than the copy") }},
	}
	for behind, c := range cases {
		t.Run(behind, func(t *testing.T) {
			inGroupBubble(t, 2, func(r *groupRig) {
				letters := r.buryAll(6, "dead", c.limits)
				otherConsumers["group"].catchUp(r, "other")
				require.ErrorContains(r, r.redriveAfter(letters[0], func() { c.meanwhile(r) }), behind+" has not handled")
			})
		})
	}
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedrivesOfTwoGroupsShareTheRoom(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		other := r.topic.Group("other")
		p := r.start(r.process(), func(ctx context.Context) error {
			return other.Run(ctx, func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(nil) }, pubsub.From(pubsub.Earliest()))
		})
		letters := r.buryAll(4, "dead", pubsub.Retention{Messages: 4})
		p.stop()
		<-p.done
		err := r.redriveAfter(letters[0], func() {
			for l, err := range other.Dead(r.Context()) {
				require.NoError(r, err)
				require.NoError(r, other.Redrive(r.Context(), l))
			}
		})
		require.ErrorContains(r, err, `group "other" has not handled`)
	})
}

// roomModel is a topic as a list of messages, each of which is a commit.
type roomModel struct {
	log     []string       // "g" for a copy, and "" for a message that everyone gets
	trimmed int            // of log
	handled map[string]int // of log, by consumer
}

// behind returns how many messages follow the oldest one that a consumer needs.
func (m *roomModel) behind() int {
	for i := m.trimmed; i < len(m.log); i++ {
		for name, handled := range m.handled {
			if i >= handled && (m.log[i] == "" || m.log[i] == name) {
				return len(m.log) - i - 1
			}
		}
	}
	return 0
}

// Guarantee of recipes/pubsub: Redrives.
func TestRedriveAgreesWithAModel(t *testing.T) {
	const (
		limit      = 64
		margin     = limit / 8
		partitions = 3
		floors     = partitions + 1 // keys among the records
	)
	kinds := map[string]string{"g": "group", "other": "group", "d": "durable subscription"}
	for seed := range uint64(testrun.Size(1, 10, 50)) {
		inGroupBubble(t, partitions, func(r *groupRig) {
			random := rand.New(rand.NewPCG(seed, 0))
			letters := r.buryAll(150, "dead", pubsub.Retention{Messages: limit})
			model := roomModel{log: make([]string, len(letters)), handled: map[string]int{"g": len(letters)}}
			for step, l := range letters {
				name := slices.Sorted(maps.Keys(kinds))[random.IntN(len(kinds))]
				switch random.IntN(20) {
				case 0, 1, 2:
					otherConsumers[kinds[name]].catchUp(r, name)
					model.handled[name] = len(model.log)
				case 3, 4:
					n := random.IntN(limit / 2)
					r.publishKeys(n, "new")
					model.log = append(model.log, make([]string, n)...)
					r.lostByTrim()
				case 5:
					require.NoError(r, r.topic.Group("other").Seek(r.Context(), pubsub.Earliest()))
					model.handled["other"] = 0
				case 6:
					r.group = r.open(r.cluster.Client()).Group("g")
				}
				synctest.Wait() // for a pass that the last copy has started
				keys, err := r.client.Get(r.Context(), "topic/t:log/", client.Prefix(), client.CountOnly())
				require.NoError(r, err)
				model.trimmed = len(model.log) - int(keys.Count-floors)
				ctx, cancel := context.WithTimeout(r.Context(), 10*time.Millisecond) // outlasts the pause after a conflict
				err = r.group.Redrive(ctx, l)
				cancel()
				if err != nil {
					require.ErrorContains(r, err, "no room")
					require.GreaterOrEqual(r, model.behind()+1+margin, limit, "seed %d, step %d", seed, step)
					continue
				}
				require.Less(r, model.behind()+1, limit, "seed %d, step %d", seed, step)
				model.log = append(model.log, "g")
			}
		})
	}
}
