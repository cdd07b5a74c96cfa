package discovery_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

func TestKeyThatDoesNotSuitTheStrategyIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		_, err := discovery.Register(t.Context(), m.Client(), discovery.Instance[int]{Service: "mail", Addr: "a:1"})
		require.NoError(t, err)
		for _, row := range []struct {
			strategy  discovery.Strategy[int]
			key, want string
		}{
			{discovery.ConsistentHash[int](), "k", "^$"},
			{discovery.RoundRobin[int](), "", "^$"},
			{discovery.ZoneFirst("z", discovery.ConsistentHash[int]()), "", "use PickKey.* service=mail"},
			{discovery.RoundRobin[int](), "k", "use ConsistentHash"},
			{discovery.LeastLoaded[int](), "k", "use ConsistentHash"},
		} {
			c, warnings := m.WarningClient()
			p := discovery.NewProvider(c, "mail", row.strategy)
			t.Cleanup(p.Close)
			for _, want := range []string{row.want, "^$"} {
				_, _, err := p.PickKey(t.Context(), row.key)
				require.NoError(t, err)
				require.Regexp(t, want, warnings())
			}
		}
	})
}

func TestWildcardAddressIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		m := fixture.Start(t)
		for addr, want := range map[string]string{
			"[::]:80": "wildcard", "0.0.0.0:80": "wildcard", ":80": "wildcard", "0.0.0.0": "wildcard", "[::]": "wildcard",
			"http://[::]:80/v1": "wildcard", "http://:80": "wildcard",
			"[::1]:80": "^$", "mail:80": "^$", "mail": "^$", "unix:///run/mail": "^$", "http://mail": "^$",
		} {
			c, warnings := m.WarningClient()
			_, err := discovery.Register(t.Context(), c, instance{Service: "mail", Addr: addr})
			require.NoError(t, err)
			require.Regexp(t, want, warnings(), addr)

			r, err := discovery.Register(t.Context(), c, instance{Service: "web", Addr: "web:80"})
			require.NoError(t, err)
			require.NoError(t, r.Update(t.Context(), func(in *instance) error {
				in.Addr = addr
				return nil
			}))
			require.Regexp(t, want, warnings(), addr)
		}
	})
}

func TestFirstHealthCheckIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		var in checkedInstance
		in.failing.Store(true)
		time.AfterFunc(5*time.Second, func() { in.failing.Store(false) })
		in.register(t, c)
		require.Regexp(t, `^.*health check failed.*key=db/a.*replica lags.*\n.*health check passed.*\n$`, warnings())
	})
}

func TestEjectionIsLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c, warnings := fixture.Start(t).WarningClient()
		for _, id := range []string{"a", "b"} {
			_, err := discovery.Register(t.Context(), c, instance{Service: "mail", ID: id, Addr: id + ":1"})
			require.NoError(t, err)
		}
		p := discovery.NewProvider(c, "mail", discovery.ConsistentHash[int]())
		defer p.Close()
		for _, want := range []string{"^$", "is ejected.* service=mail instance=. .*for=30s.*404", "^$", "too many are ejected", "^$"} {
			_, done, err := p.PickKey(t.Context(), "k")
			require.NoError(t, err)
			done(errors.New("404"))
			require.Regexp(t, want, warnings())
		}
	})
}
