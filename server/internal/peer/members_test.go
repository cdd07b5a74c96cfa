package peer

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/memnet"
)

// TestRemovedMemberIsTold removes a connected member: its connections end, and when it comes again it hears why.
func TestRemovedMemberIsTold(t *testing.T) {
	onNetwork(t, func(t *testing.T) {
		told := make(chan uint64, 1<<10)
		a, b := pair(t, withConfig(func(c *Config) {
			c.Verify = func(_ context.Context, by uint64, refusal error) error {
				if errors.Is(refusal, ErrExpelled) {
					offer(told, by)
				}
				return nil
			}
		}))
		a.SetRemoved([]uint64{b.id})
		a.SetPeers(nil)
		require.Equal(t, a.id, wait(t, told))
	})
}

func TestInquire(t *testing.T) {
	onNetwork(t, func(t *testing.T) {
		introduced := make(chan Description, 1)
		n := start(t, 1, "", withConfig(func(c *Config) {
			c.Introduced = func(d Description) { introduced <- d }
			c.Describe = func(context.Context, uint64) ([]byte, error) { return []byte("we"), nil }
		}))
		d, err := Inquire(t.Context(), n.url[0], plainNetwork, Description{})
		require.NoError(t, err)
		require.Equal(t, Description{Cluster: testCluster, Member: 1, Body: []byte("we")}, d)
		own := Description{Cluster: testCluster + 1, Member: 7, Body: make([]byte, 2*reasonMaxBytes)}
		_, err = Inquire(t.Context(), n.url[0], plainNetwork, own)
		require.NoError(t, err)
		require.Equal(t, own, wait(t, introduced))
		require.Zero(t, n.Stats().Rejected)

		for _, describe := range []func(context.Context, uint64) ([]byte, error){
			func(context.Context, uint64) ([]byte, error) { return nil, errors.New("not now") },
			func(context.Context, uint64) ([]byte, error) { return make([]byte, maxCallBytes+1), nil },
		} {
			n := start(t, 2, "", withConfig(func(c *Config) { c.Describe = describe }))
			_, err := Inquire(t.Context(), n.url[0], plainNetwork, Description{})
			require.ErrorIs(t, err, ErrNotReady)
		}
		_, err = Inquire(t.Context(), "https://"+memnet.Addr(t), plainNetwork, Description{})
		require.Error(t, err)
		require.NotErrorIs(t, err, ErrNotReady)
	})
}
