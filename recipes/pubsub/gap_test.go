package pubsub_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/conformance"
	"github.com/latchkey-go/latchkey/internal/testing/suites/clienttest"
	"github.com/latchkey-go/latchkey/internal/testing/testrun"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// forEachSubscriber runs a test with each reader that reports gaps.
// The default run has only the reader that sample names.
func forEachSubscriber(t *testing.T, sample string, test func(r *groupRig, read func(*process, pubsub.Start) textLoop)) {
	names := []string{"Subscribe", "Durable", "Merge", "Match"}
	for _, name := range testrun.Size([]string{sample}, names, names) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inGroupBubble(t, 2, func(r *groupRig) {
				test(r, func(p *process, from pubsub.Start) textLoop {
					return topicReaders[name](r.Context(), r, p.Client, from)
				})
			})
		})
	}
}

// withGap returns a message's value, after "gap " if it reports one.
func withGap(m *pubsub.Msg[string]) string {
	if m.Gap {
		return "gap " + m.Value
	}
	return m.Value
}

// untilEnd returns the messages of a loop up to the value "end".
func untilEnd(t *testing.T, loop textLoop) (got []string) {
	for m, err := range loop {
		require.NoError(t, err)
		got = append(got, withGap(m))
		if m.Value == "end" {
			m.Done()
			break
		}
	}
	return got
}

// collect runs untilEnd in the background.
func collect(t *testing.T, loop textLoop) (wait func() []string) {
	result := make(chan []string, 1)
	go func() {
		defer close(result)
		result <- untilEnd(t, loop)
	}()
	return func() []string { return <-result }
}

func (r *groupRig) publishOne(value string) pubsub.Offset {
	offset, err := r.topic.Publish(r.Context(), value)
	require.NoError(r, err)
	return offset
}

// writeElsewhere raises the store's revision without a message.
func (r *groupRig) writeElsewhere() {
	_, err := r.client.Put(r.Context(), "elsewhere", nil)
	require.NoError(r, err)
}

func (r *groupRig) compact() {
	r.writeElsewhere()
	require.NoError(r, r.client.Compact(r.Context(), r.client.Seen()))
}

// trimAll deletes every message, up to a revision that is beyond the last one.
func (r *groupRig) trimAll() {
	r.writeElsewhere()
	require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Age: time.Minute}))
	bubble.Sleep(2 * time.Minute)
	_, err := r.topic.Trim(r.Context())
	require.NoError(r, err)
	for m, err := range r.topic.Retained(r.Context(), pubsub.Earliest()) {
		require.Fail(r, "the topic is not empty", "%v, %v", m, err)
	}
	require.NoError(r, r.topic.SetRetention(r.Context(), pubsub.Retention{Age: time.Hour}))
}

// Guarantee of recipes/pubsub: Reported gaps.
func TestGapAfterAnOutage(t *testing.T) {
	forEachSubscriber(t, "Subscribe", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		p := r.process()
		wait := collect(r.T, read(p, pubsub.Latest()))
		r.publish("k", "first")
		bubble.Sleep(time.Minute)
		p.cut(3 * time.Minute)
		r.publish("k", "lost")
		r.trimAll()
		r.compact()
		r.publish("k", "kept", "end")
		require.Equal(r, []string{"first", "gap kept", "end"}, wait())
	})
}

func TestGapWaitsForTheNextMessage(t *testing.T) {
	forEachSubscriber(t, "Durable", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		p := r.process()
		wait := collect(r.T, read(p, pubsub.Latest()))
		bubble.Sleep(time.Second)
		p.cut(3 * time.Minute)
		r.publish("k", "lost")
		r.trimAll()
		r.compact()
		bubble.Sleep(3 * time.Minute)
		r.publish("k", "later", "end")
		require.Equal(r, []string{"gap later", "end"}, wait())
	})
}

// Guarantee of recipes/pubsub: Reported gaps.
func TestNoGapAfterAnOutageOnAQuietTopic(t *testing.T) {
	forEachSubscriber(t, "Merge", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		p := r.process()
		wait := collect(r.T, read(p, pubsub.Latest()))
		r.publish("k", "first")
		r.writeElsewhere()
		_, err := r.topic.Trim(r.Context()) // Merge and Match make no passes of their own
		require.NoError(r, err)
		bubble.Sleep(time.Minute)
		p.cut(3 * time.Minute)
		r.trimAll()
		r.compact()
		r.publish("k", "end")
		require.Equal(r, []string{"first", "end"}, wait())
	})
}

func TestGapAtTheStart(t *testing.T) {
	forEachSubscriber(t, "Match", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		before := time.Now()
		bubble.Sleep(time.Second)
		first := r.publishOne("first")
		last := r.publishOne("last")
		r.trimAll()
		r.publish("k", "kept", "end")
		from := func(start pubsub.Start) []string { return untilEnd(r.T, read(r.process(), start)) }
		complete := []string{"kept", "end"}
		incomplete := []string{"gap kept", "end"}

		require.Equal(r, complete, from(pubsub.Earliest()))
		require.Equal(r, complete, from(pubsub.After(pubsub.Offset{})))
		require.Equal(r, complete, from(pubsub.Since(time.Now().Add(-time.Second))))
		require.Equal(r, complete, from(pubsub.After(last)), "the history shows that nothing followed")
		require.Equal(r, incomplete, from(pubsub.After(first)))
		require.Equal(r, incomplete, from(pubsub.Since(before)))
		r.compact()
		require.Equal(r, incomplete, from(pubsub.After(first)))
	})
}

// Such an offset was saved before the cluster was created again.
func TestGapAfterAnOffsetBeyondTheRevision(t *testing.T) {
	forEachSubscriber(t, "Subscribe", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		wait := collect(r.T, read(r.process(), pubsub.After(pubsub.Offset{Revision: 1 << 40})))
		bubble.Sleep(time.Second)
		r.publish("k", "end")
		require.Equal(r, []string{"gap end"}, wait())
	})
}

func TestGapBetweenSubscribeAndItsLoop(t *testing.T) {
	forEachSubscriber(t, "Durable", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		loop := read(r.process(), pubsub.Latest())
		r.publish("k", "lost")
		r.trimAll()
		r.publish("k", "end")
		require.Equal(r, []string{"gap end"}, untilEnd(r.T, loop))
	})
}

func TestGapInsideACommit(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		require.NoError(r, r.client.Update(r.Context(), func(tx *client.Tx) error {
			return errors.Join(r.topic.PublishTx(tx, "end"), r.topic.PublishTx(tx, "lost"))
		}))
		var first pubsub.Offset
		for m, err := range r.topic.Retained(r.Context(), pubsub.Earliest()) {
			require.NoError(r, err)
			first = m.Offset
			break
		}
		r.publish("k", "end")
		r.keepLast()
		require.Equal(r, []string{"gap end"}, untilEnd(r.T, r.topic.Subscribe(r.Context(), pubsub.After(first))))
	})
}

// Nothing trims an idle topic until its next subscriber starts.
func TestNoGapWhenTheSubscriberItselfExpiresWhatItHasRead(t *testing.T) {
	forEachSubscriber(t, "Merge", func(r *groupRig, read func(*process, pubsub.Start) textLoop) {
		publisher := r.process()
		topic := r.open(publisher.Client)
		last, err := topic.Publish(r.Context(), "last")
		require.NoError(r, err)
		r.writeElsewhere()
		require.NoError(r, topic.SetRetention(r.Context(), pubsub.Retention{Age: time.Minute}))
		bubble.Sleep(20 * time.Second)
		_, err = topic.Trim(r.Context())
		require.NoError(r, err)
		require.NoError(r, publisher.Close())
		require.NoError(r, r.client.Close())
		bubble.Sleep(5 * time.Minute)

		r.client = r.cluster.Client()
		r.topic = r.open(r.client)
		r.compact()
		wait := collect(r.T, read(r.process(), pubsub.After(last)))
		bubble.Sleep(time.Second)
		extent, err := r.topic.Extent(r.Context())
		require.NoError(r, err)
		require.GreaterOrEqual(r, extent.Trimmed, last.Revision)
		r.publish("k", "end")
		require.Equal(r, []string{"end"}, wait())
	})
}

// Guarantee of recipes/pubsub: Reported gaps.
func TestGapOfADurableNameThatResumes(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		resume := func() textLoop { return r.topic.Subscribe(r.Context(), pubsub.Durable("d", pubsub.Earliest())) }
		r.publish("k", "end")
		require.Equal(r, []string{"end"}, untilEnd(r.T, resume()))

		r.trimAll()
		r.compact()
		r.publish("k", "end")
		require.Equal(r, []string{"end"}, untilEnd(r.T, resume()), "only handled messages were trimmed")

		r.publish("k", "lost")
		r.trimAll()
		idle, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		for _, err := range r.topic.Subscribe(idle, pubsub.Durable("d")) {
			require.ErrorIs(r, err, context.DeadlineExceeded)
		}
		r.publish("k", "kept", "end")
		for m, err := range resume() {
			require.NoError(r, err)
			require.Equal(r, "gap kept", withGap(m))
			break // the message is not handled
		}
		require.Equal(r, []string{"gap kept", "end"}, untilEnd(r.T, resume()))

		r.publish("k", "end")
		require.Equal(r, []string{"end"}, untilEnd(r.T, resume()), "the gap was handled")
	})
}

// notFiltered skips the messages with the key "filtered".
var notFiltered = pubsub.WithFilter(func(key string, _ pubsub.Header) bool { return key != "filtered" })

// runDurable runs the subscription "d" for some minutes. It goes on to the next message whenever body returns true.
func (r *groupRig) runDurable(p *process, first pubsub.Start, body func(*pubsub.Msg[string], error) bool) *process {
	topic := r.open(p.Client)
	return r.start(p, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		for m, err := range topic.Subscribe(ctx, pubsub.Durable("d", first), notFiltered) {
			if m == nil || !body(m, err) {
				return err
			}
		}
		return nil
	})
}

// requireGapOnce requires that the subscription "d" resumes with a gap, and the next time without.
func (r *groupRig) requireGapOnce() {
	for _, want := range []string{"gap end", "end"} {
		r.publish("k", "end")
		require.Equal(r, []string{want}, untilEnd(r.T, r.topic.Subscribe(r.Context(), pubsub.Durable("d"))))
	}
}

// Guarantee of recipes/pubsub: Reported gaps.
func TestDurableNameKeepsItsGapUntilItIsSeen(t *testing.T) {
	skip := func(*pubsub.Msg[string], error) bool { return true }
	lose := func(r *groupRig) {
		r.publish("k", "lost")
		r.trimAll()
		r.compact()
	}
	filtered := func(r *groupRig) { r.publish("filtered", "filtered") }
	undecodable := func(r *groupRig) {
		numbers, err := pubsub.Open[int](r.Context(), r.client, "t")
		require.NoError(r, err)
		_, err = numbers.Publish(r.Context(), 1)
		require.NoError(r, err)
	}
	cases := map[string]struct {
		next func(*groupRig) // publishes what follows the gap
		body func(*pubsub.Msg[string], error) bool
	}{
		"filtered":    {filtered, skip},
		"redriven":    {func(r *groupRig) { require.NoError(r, r.group.Redrive(r.Context(), r.letters()[0])) }, skip},
		"undecodable": {undecodable, skip},
		"undecodable, Done": {undecodable, func(m *pubsub.Msg[string], _ error) bool {
			m.Done()
			return false
		}},
		"undecodable, Tx": {undecodable, func(m *pubsub.Msg[string], _ error) bool {
			return m.Tx(context.Background(), func(*client.Tx) error { return nil }) == nil
		}},
	}
	ends := map[string]func(*groupRig, *process){
		"cancel": func(_ *groupRig, p *process) { p.stop() },
		"Close":  func(r *groupRig, p *process) { require.NoError(r, p.Close()) },
		"crash":  (*groupRig).kill,
	}
	losses := []string{"outage", "deploy"}
	for name, c := range cases {
		for how, end := range testrun.Sample(ends, "crash") {
			for _, during := range testrun.Size(losses[:1], losses, losses) {
				t.Run(name+"/"+how+"/"+during, func(t *testing.T) {
					inGroupBubble(t, 2, func(r *groupRig) {
						r.buryAll(1, "dead", pubsub.Retention{Age: time.Hour})
						p := r.runDurable(r.process(), pubsub.Latest(), c.body)
						bubble.Sleep(time.Second)
						if during == "outage" {
							p.cut(3 * time.Minute)
							lose(r)
						} else {
							p.stop()
							<-p.done
							lose(r)
							p = r.runDurable(r.process(), pubsub.Latest(), c.body)
						}
						c.next(r)
						bubble.Sleep(3 * time.Minute)
						end(r, p)
						<-p.done

						lag, err := r.topic.DurableLag(r.Context(), "d")
						require.NoError(r, err)
						require.Zero(r, lag.Messages, "the gap holds back no message")
						require.EqualValues(r, 1, lag.Trimmed)
						r.requireGapOnce()
					})
				})
			}
		}
	}
}

func TestNewDurableNameKeepsTheGapAtItsStart(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		first := r.publishOne("first")
		r.publish("k", "lost")
		r.trimAll()
		p := r.runDurable(r.process(), pubsub.After(first), nil)
		bubble.Sleep(time.Second / 2)
		r.kill(p)
		r.requireGapOnce()
	})
}

// No pass counts the losses of a name that does not exist yet.
func TestGapWhileADurableNameIsCreated(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		var once sync.Once
		c, _ := r.cluster.ClientWith(conformance.Intercept(func(_ context.Context, req, _ any, send func() error) error {
			if (&clienttest.Call{Req: req}).Puts() && strings.Contains(fmt.Sprint(req), "durable/d") {
				once.Do(func() {
					r.publish("k", "lost")
					r.publish("filtered", "filtered")
					r.keepLast()
				})
			}
			return send()
		}))
		p := r.runDurable(&process{Client: c}, pubsub.Latest(), nil)
		bubble.Sleep(time.Second)
		p.stop()
		<-p.done
		r.requireGapOnce()
	})
}

func TestHandledMessageEndsTheGapOfADurableName(t *testing.T) {
	bodies := map[string]func(*pubsub.Msg[string], error) bool{
		"next": func(*pubsub.Msg[string], error) bool { return true },
		"Tx": func(m *pubsub.Msg[string], _ error) bool {
			return m.Tx(context.Background(), func(*client.Tx) error { return nil }) != nil
		},
	}
	for name, body := range bodies {
		t.Run(name, func(t *testing.T) {
			inGroupBubble(t, 2, func(r *groupRig) {
				first := r.publishOne("first")
				r.publish("k", "lost", "kept")
				r.keepLast()
				<-r.runDurable(r.process(), pubsub.After(first), body).done
				r.publish("k", "end")
				require.Equal(r, []string{"end"}, untilEnd(r.T, r.topic.Subscribe(r.Context(), pubsub.Durable("d"))))
			})
		})
	}
}

// The loops share a reader, which has met the gap while one loop is still before it.
func TestGapKeepsItsPlaceForASlowLoop(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		p := r.process()
		topic := r.open(p.Client)
		proceed := make(chan struct{})
		slow := collect(r.T, topic.Subscribe(r.Context(), pubsub.Latest(), pubsub.WithFilter(func(string, pubsub.Header) bool {
			<-proceed
			return true
		})))
		fast := collect(r.T, topic.Subscribe(r.Context(), pubsub.Latest()))
		for _, value := range []string{"first", "second"} {
			bubble.Sleep(time.Second)
			r.publish("k", value)
		}
		bubble.Sleep(time.Second)
		p.cut(3 * time.Minute)
		r.publish("k", "lost")
		r.trimAll()
		r.compact()
		bubble.Sleep(3 * time.Minute)
		late := collect(r.T, topic.Subscribe(r.Context(), pubsub.Latest()))
		r.publish("k", "end")

		want := []string{"first", "second", "gap end"}
		require.Equal(r, want, fast())
		require.Equal(r, []string{"end"}, late())
		close(proceed)
		require.Equal(r, want, slow())
	})
}

func TestGapOutlastsSkippedMessages(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		first := r.publishOne("first")
		r.publish("k", "lost")
		r.trimAll()
		r.publish("filtered", "filtered")
		numbers, err := pubsub.Open[int](r.Context(), r.client, "t")
		require.NoError(r, err)
		_, err = numbers.Publish(r.Context(), 1)
		require.NoError(r, err)
		r.publish("k", "decoded", "end")

		var got []string
		for m, err := range r.topic.Subscribe(r.Context(), pubsub.After(first), notFiltered) {
			if _, undecodable := errors.AsType[*pubsub.DecodeError](err); undecodable {
				continue
			}
			require.NoError(r, err)
			require.Zero(r, m.Missed)
			got = append(got, withGap(m))
			if m.Value == "end" {
				break
			}
		}
		require.Equal(r, []string{"gap decoded", "end"}, got)
	})
}

func TestGapAfterATopicWasCreatedAgain(t *testing.T) {
	inGroupBubble(t, 2, func(r *groupRig) {
		first := r.publishOne("first")
		r.publish("k", "lost")
		require.NoError(r, pubsub.Delete(r.Context(), r.client, "t"))
		r.topic = r.open(r.client, pubsub.Unlimited())
		r.publish("k", "end")
		require.Equal(r, []string{"gap end"}, untilEnd(r.T, r.topic.Subscribe(r.Context(), pubsub.After(first))))
		merged := pubsub.Match[string](r.Context(), r.client, "*", pubsub.After(first))
		require.Equal(r, []string{"end"}, untilEnd(r.T, merged), "new topics are expected there")
	})
}

func TestGapAfterARestore(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cl := servertest.One(t)
		c := cl.Client()
		topic, err := pubsub.Open[string](ctx, c, "t", pubsub.Unlimited())
		require.NoError(t, err)
		publish := func(value string) {
			_, err := topic.Publish(ctx, value)
			require.NoError(t, err)
			time.Sleep(2 * time.Second)
		}
		subscribed := collect(t, topic.Subscribe(ctx, pubsub.Latest()))
		merged := collect(t, pubsub.Merge(ctx, pubsub.Latest(), topic))
		publish("first")
		filtering, stop := context.WithCancel(ctx)
		var durable sync.WaitGroup
		durable.Go(func() {
			none := pubsub.WithFilter(func(string, pubsub.Header) bool { return false })
			for _, err := range topic.Subscribe(filtering, pubsub.Durable("d"), none) {
				assert.ErrorIs(t, err, context.Canceled)
			}
		})
		time.Sleep(time.Second)
		restore := snapshot(ctx, t, cl, c)
		restore(-1)
		publish("restored")
		stop()
		durable.Wait()
		publish("end")
		want := []string{"first", "gap restored", "end"}
		require.Equal(t, want, subscribed())
		require.Equal(t, want, merged())
		require.Equal(t, []string{"gap end"}, untilEnd(t, topic.Subscribe(ctx, pubsub.Durable("d"))))
	})
}
