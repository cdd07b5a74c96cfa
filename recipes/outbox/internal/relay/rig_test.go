package relay_test

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/client/hooks"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/internal/portable"
	"github.com/latchkey-go/latchkey/recipes/internal/report"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/relay"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// drainTimeMax is shorter than the timeout of a round or a request: no relay may wait for one.
const drainTimeMax = 3 * time.Second

// destination is a queue or a topic, as one client has opened it.
type destination struct {
	stage  func(tx *client.Tx, data []byte) error
	encode func(payload, uniqueKey string) []byte
	stored func() []string // the payloads, in order
}

type opener func(t *testing.T, c *client.Client, name string) destination

func openQueue(t *testing.T, c *client.Client, name string) destination {
	q, err := queue.Open[[]byte](t.Context(), c, name, queue.WithShards(1))
	require.NoError(t, err)
	encode := func(payload, uniqueKey string) []byte {
		return portable.Marshal(portable.Job{Content: portable.NewContent([]byte(payload), nil), Unique: []byte(uniqueKey)})
	}
	stored := func() (payloads []string) {
		for job, err := range q.Items(t.Context(), queue.Filter{}) {
			require.NoError(t, err)
			payloads = append(payloads, string(job.Payload))
		}
		return payloads
	}
	return destination{stage: portable.Of(q).Stage, encode: encode, stored: stored}
}

func openTopic(t *testing.T, c *client.Client, name string) destination {
	topic, err := pubsub.Open[[]byte](t.Context(), c, name, pubsub.WithCodec(client.Raw()), pubsub.Unlimited())
	require.NoError(t, err)
	encode := func(payload, uniqueKey string) []byte {
		return portable.Marshal(portable.Message{Content: portable.NewContent([]byte(payload), nil), DedupID: []byte(uniqueKey)})
	}
	stored := func() (payloads []string) {
		for m, err := range topic.Retained(t.Context(), pubsub.Earliest()) {
			require.NoError(t, err)
			payloads = append(payloads, string(m.Value))
		}
		return payloads
	}
	return destination{stage: portable.Of(topic).Stage, encode: encode, stored: stored}
}

// rig is a table and its destination, on a member in virtual time.
type rig struct {
	t      *testing.T
	member *fixture.Member
	reader *client.Client
	open   opener
	log    logtest.Recorder // of the relays
	drops  atomic.Int64     // rows that the relays have reported as dropped

	name        string
	destination destination
	table       *memoryTable
	want        []string // the payloads that must arrive
}

// inBubble runs f for a queue and for a topic.
func inBubble(t *testing.T, f func(*testing.T, *rig), changes ...func(*server.Config)) {
	t.Parallel()
	for kind, open := range map[string]opener{"queue": openQueue, "topic": openTopic} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(t *testing.T) {
				member := fixture.Start(t, changes...)
				r := &rig{t: t, member: member, reader: member.Client(), open: open}
				r.reset()
				f(t, r)
			})
		})
	}
}

// reset changes to a new table and a new destination.
func (r *rig) reset() {
	r.name = rand.Text()
	r.destination = r.open(r.t, r.reader, r.name)
	r.table = newMemoryTable()
	r.want = nil
	r.log.Take()
}

// add inserts rows that must arrive.
func (r *rig) add(payloads ...string) {
	for _, payload := range payloads {
		r.table.insert(r.destination.encode(payload, ""))
	}
	r.want = append(r.want, payloads...)
}

// addTwice inserts a row that must arrive, and a duplicate, whose id it returns.
func (r *rig) addTwice(payload string) string {
	r.table.insert(r.destination.encode(payload, payload))
	r.want = append(r.want, payload)
	return r.table.insert(r.destination.encode("duplicate", payload))
}

// process is a running relay.
type process struct {
	cancel context.CancelFunc
	done   chan struct{}
}

// start runs a relay with a client of its own, until it is stopped or the test ends. The probe may be nil.
func (r *rig) start(reach probe) *process {
	c, _ := r.member.ClientWith(client.Config{
		Logger:      r.log.Logger(slog.LevelWarn),
		Hooks:       hooks.Set{Drop: func(d hooks.Drop) { r.drops.Add(d.Count) }},
		DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(requestStep)},
	})
	conf := relay.Config{
		Client:      c,
		Destination: r.name,
		Table:       steppedTable{r.table},
		HomeTable:   steppedTable{r.table},
		Stage:       r.open(r.t, c, r.name).stage,
		Subject:     (&report.Recipe{Name: hooks.Outbox}).For(c, r.name),
	}
	ctx, cancel := context.WithCancel(context.WithValue(r.t.Context(), probeKey{}, reach))
	p := &process{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(p.done)
		assert.NoError(r.t, relay.Run(ctx, conf))
		assert.NoError(r.t, c.Close())
	}()
	r.t.Cleanup(p.stop)
	return p
}

func (p *process) stop() {
	p.cancel()
	<-p.done
}

// requireDrained waits until no row waits, and checks that each has arrived once and in order.
func (r *rig) requireDrained() {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), drainTimeMax)
	defer cancel()
	require.NoError(r.t, r.table.awaitDrained(ctx), "rows wait; the log has:\n%s", &r.log)
	require.Equal(r.t, r.want, r.destination.stored())
}
