package membertest

import (
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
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
