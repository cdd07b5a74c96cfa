package agent

import (
	"context"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

// interleaving is an agent, and a change of the cluster that comes between two of its requests.
type interleaving struct {
	*sidecar
	left   atomic.Int64 // the requests until the change
	change func()
}

// interleave returns an agent that calls change before one of its requests, counted from 1.
func (c *cluster) interleave(request int, change func()) *interleaving {
	in := &interleaving{change: change}
	count := func(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		if in.left.Add(-1) == 0 {
			change()
		}
		return invoke(ctx, method, req, reply, cc, opts...)
	}
	in.sidecar = c.sidecarWith(client.Config{DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(count)}}, Config{})
	synctest.Wait()
	in.left.Store(int64(request))
	return in
}

// settle waits until the agent is idle, and makes the change if the agent has had too few requests. It reports whether it has.
func (in *interleaving) settle() (isLast bool) {
	synctest.Wait()
	if in.left.Swap(0) <= 0 {
		return false
	}
	in.change()
	return true
}

// atEachRequest calls f for the requests 1, 2 and so on, until that returns true.
func atEachRequest(t *testing.T, f func(request int) (isLast bool)) {
	for request := 1; !f(request); request++ {
		require.Less(t, request, 100)
	}
}

func (c *cluster) deleteTopic(name string) {
	require.NoError(c.t, pubsub.Delete(c.t.Context(), c.c, name))
}

func TestTopicThatIsDeletedAtItsStartDoesNotEndAPattern(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		atEachRequest(c.t, func(request int) bool {
			parent := strconv.Itoa(request)
			c.publish(parent + "/deleted")
			c.publish(parent + "/kept")
			s := c.interleave(request, func() {
				c.deleteTopic(parent + "/deleted")
				forget()
			})
			live := s.do(200, "GET subscribe/"+parent+"/*?match=true", "")
			defer live.close()
			isLast := s.settle()
			c.publish(parent+"/kept", "a")
			live.expect("message a")
			return isLast
		})
	})
}

func TestTopicThatIsDeletedAtItsStartDoesNotEndGosMatch(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		atEachRequest(c.t, func(request int) bool {
			parent := strconv.Itoa(request)
			c.publish(parent + "/deleted")
			kept := c.topic(parent+"/kept", pubsub.Unlimited())
			before, err := kept.Publish(c.t.Context(), []byte("before"))
			require.NoError(c.t, err)
			c.publish(parent+"/kept", "after")
			s := c.interleave(request, func() {
				c.deleteTopic(parent + "/deleted")
				forget()
			})
			for m, err := range pubsub.Match[[]byte](c.t.Context(), s.client, parent+"/*", pubsub.After(before), pubsub.WithCodec(client.Raw())) {
				require.NoError(c.t, err, "at request %d", request)
				require.Equal(c.t, "after", string(m.Value))
				break
			}
			return s.settle()
		})
	})
}

// Guarantee of agent: Subscriptions.
func TestTopicThatIsReplacedAtAResumptionIsNotTakenForTheSame(t *testing.T) {
	inBothHistories(t, func(c *cluster, forget func()) {
		atEachRequest(c.t, func(request int) bool {
			name := strconv.Itoa(request)
			c.publish(name)
			first := c.sidecar(Config{}).do(200, "GET subscribe/"+name, "")
			start := first.expect("")
			first.close()
			c.publish(name, "old")
			s := c.interleave(request, func() {
				c.deleteTopic(name)
				c.publish(name, "new")
				forget()
			})
			resumed := s.do(200, "GET subscribe/"+name, "", "Last-Event-ID", start)
			defer resumed.close()
			isLast := s.settle()
			resumed.expect("")
			for f := (fields{}); f.Event != eventGap && f.Event != "error"; f, _ = resumed.event() {
				require.NotEqual(c.t, "new", f.Data, "at request %d", request)
			}
			return isLast
		})
	})
}

// Guarantee of agent: Subscriptions.
func TestTrimAtAResumptionIsAGapOrLosesNothing(t *testing.T) {
	for name, subject := range map[string]string{"topic": "/t", "pattern": "/*?match=true&from=earliest"} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(t *testing.T, c *cluster) {
				atEachRequest(t, func(request int) bool {
					parent := strconv.Itoa(request)
					c.publish(parent + "/t")
					first := c.sidecar(Config{}).do(200, "GET subscribe/"+parent+subject, "")
					start := first.expect("")
					first.close()
					c.publish(parent+"/t", "trimmed", "kept")
					s := c.interleave(request, func() {
						c.trim(parent+"/t", 1)
						c.compactAll()
					})
					resumed := s.do(200, "GET subscribe/"+parent+subject, "", "Last-Event-ID", start)
					defer resumed.close()
					isLast := s.settle()
					var f fields
					for f.Event == "" {
						f, _ = resumed.event()
					}
					require.True(t, f.Event == eventGap || f.Data == "trimmed", "at request %d: %+v", request, f)
					resumed.expect("message kept")
					return isLast
				})
			})
		})
	}
}
