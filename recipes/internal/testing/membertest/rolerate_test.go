package membertest

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/logtest"
	"github.com/latchkey-go/latchkey/recipes/rate"
)

// useRate begins with a key whose lease also has a key that the role does not cover.
func useRate(r *roleRig, a, b *client.Client) {
	const key = "tenants/acme"
	limiter := func(c *client.Client) *rate.Limiter { return rate.New(c, roleName, rate.Every(5*time.Second), 2) }
	r.ok(rate.New(r.root, "foreign", rate.Every(5*time.Second), 2).Allow(r.ctx, key))
	r.ok(limiter(r.root).Allow(r.ctx, key))

	r.ok(limiter(a).Allow(r.ctx, key))
	require.ErrorIs(r, limiter(b).Allow(r.ctx, key), rate.ErrLimited)
	r.ok(limiter(b).WaitN(r.ctx, key, 2))
	r.member.Elapse(time.Minute) // the key and its lease expire
	r.ok(limiter(a).AllowN(r.ctx, key, 2))
}

// contendedKey is the limiter's key in the tests of claims.
const contendedKey = "acme"

// rateWaiter is a client of a user, at a distance from the member.
type rateWaiter struct {
	user      string
	roundTrip time.Duration

	permits int
	log     logtest.Recorder
}

func (w *rateWaiter) delay(ctx context.Context, method string, req, reply any, cc *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	backoff.Sleep(ctx, w.roundTrip/2)
	defer backoff.Sleep(ctx, w.roundTrip/2)
	return invoke(ctx, method, req, reply, cc, opts...)
}

// contend lets clients wait for 50 permits a second, for five seconds. No client may get an error.
func (r *roleRig) contend(waiters ...*rateWaiter) {
	ctx, cancel := context.WithCancel(r.ctx)
	var running sync.WaitGroup
	for _, w := range waiters {
		c := r.loginWith(w.user, client.Config{
			Logger:      w.log.Logger(slog.LevelInfo),
			DialOptions: []grpc.DialOption{grpc.WithChainUnaryInterceptor(w.delay)},
		})
		running.Go(func() {
			for {
				if err := rate.New(c, roleName, 50, 1).Wait(ctx, contendedKey); err != nil {
					assert.ErrorIs(r, err, context.Canceled)
					return
				}
				w.permits++
			}
		})
	}
	r.member.Elapse(5 * time.Second)
	cancel()
	running.Wait()
}

// hasWritten reports whether a key with a prefix was ever written.
func (r *roleRig) hasWritten(prefix string) bool {
	for key := range r.writtenKeys() {
		if strings.HasPrefix(key, prefix) {
			return true
		}
	}
	return false
}

// Guarantee of recipes/rate: Turns.
func TestRoleOfTheManualCoversClaimsOfARate(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		r.addUser("app", client.ReadWrite, manualRoles(t)["rate"].grants)
		distant := &rateWaiter{user: "app", roundTrip: 60 * time.Millisecond}
		r.contend(distant, &rateWaiter{user: "app", roundTrip: time.Millisecond}, &rateWaiter{user: "app", roundTrip: time.Millisecond})
		require.GreaterOrEqual(t, distant.permits, 10)
		require.Empty(t, distant.log.String())
		bucket := layout.RateKey(roleName, contendedKey)
		require.True(t, r.hasWritten(bucket+layout.RateClaimInfix))
		require.True(t, r.hasWritten(bucket+layout.RateGrantInfix))
		r.requireNoDenials()
	})
}

// A role that covers only the bucket cannot read claims. A distant client with the manual's role stores them meanwhile.
func TestRoleOfOneBucketGetsPermits(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		bucket := layout.RateKey(roleName, contendedKey)
		r.addUser("narrow", client.ReadWrite, []grant{{key: bucket}})
		r.addUser("app", client.ReadWrite, manualRoles(t)["rate"].grants)
		narrow := []*rateWaiter{{user: "narrow", roundTrip: time.Millisecond}, {user: "narrow", roundTrip: 2 * time.Millisecond}}
		r.contend(narrow[0], narrow[1], &rateWaiter{user: "app", roundTrip: 60 * time.Millisecond})
		for _, w := range narrow {
			require.GreaterOrEqual(t, w.permits, 60)
			require.Empty(t, w.log.String())
		}
		require.True(t, r.hasWritten(bucket+layout.RateClaimInfix))
		require.False(t, r.hasWritten(bucket+layout.RateGrantInfix))

		r.member.Elapse(2 * time.Second)
		audit, err := os.ReadFile(r.auditLog)
		r.ok(err)
		require.Equal(t, len(narrow), strings.Count(string(audit), "denied"), "%s", audit)
	})
}
