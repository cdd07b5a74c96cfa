package auth

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

var office, elsewhere = netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")

var serial atomic.Uint64

// fresh returns an attempt with a password that no other has.
func fresh(user string) Attempt { return Attempt{User: user, Password: fmt.Sprint(serial.Add(1))} }

// compared makes up to n attempts, and returns how many passwords were compared before the first refusal.
func compared(t *testing.T, a *Attempts, from netip.Addr, user string, right bool, n int) int {
	for i := range n {
		got, err := a.Try(t.Context(), from, fresh(user), func() (bool, error) { return right, nil })
		if errors.Is(err, ErrThrottled) {
			return i
		}
		require.NoError(t, err)
		require.Equal(t, right, got)
	}
	return n
}

func TestWrongPasswordsThrottleOneUserAtOneAddress(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := NewAttempts(1)
		require.Equal(t, 100, compared(t, a, office, "ann", true, 100))
		require.Equal(t, perUser.burst, compared(t, a, office, "ann", false, 100))
		require.Zero(t, compared(t, a, netip.MustParseAddr("::ffff:192.0.2.1"), "ann", true, 1))
		require.Equal(t, 1, compared(t, a, elsewhere, "ann", true, 1))
		for i := range 1000 {
			time.Sleep(perUser.forgiven)
			require.Equal(t, 1, compared(t, a, office, "ann", false, 100))
			require.Equal(t, 1, compared(t, a, office, fmt.Sprint("user ", i), true, 1))
		}
		time.Sleep(time.Hour)
		require.Equal(t, perUser.burst, compared(t, a, office, "ann", false, 100))

		require.Equal(t, perUser.burst, compared(t, a, netip.MustParseAddr("2001:db8:0:1::1"), "ann", false, 100))
		require.Zero(t, compared(t, a, netip.MustParseAddr("2001:db8:0:1:ffff::2"), "ann", false, 1))
		require.Equal(t, 1, compared(t, a, netip.MustParseAddr("2001:db8:0:2::1"), "ann", false, 1))
		require.Equal(t, 100, compared(t, a, netip.Addr{}, "ann", false, 100))
	})
}

func TestRepeatedWrongPasswordCountsOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a, outdated := NewAttempts(2*perUser.burst), Attempt{User: "ann", Password: "old", Hash: "new"}
		var services sync.WaitGroup
		for range 2 * perUser.burst {
			services.Go(func() {
				_, _ = a.Try(t.Context(), office, outdated, func() (bool, error) {
					time.Sleep(time.Millisecond)
					return false, nil
				})
			})
		}
		services.Wait()
		right, err := a.Try(t.Context(), office, outdated, nil)
		require.NoError(t, err)
		require.False(t, right)
		require.Equal(t, perUser.burst-1, compared(t, a, office, "ann", false, 100))
		_, err = a.Try(t.Context(), office, outdated, nil)
		require.ErrorIs(t, err, ErrThrottled, "a guesser does not learn that it was tried")
	})
}

func TestGuessingManyNamesIsThrottled(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		a := NewAttempts(1)
		require.Equal(t, 1, compared(t, a, office, "bob", true, 1))
		guesses := 0
		for i := range 1000 {
			guesses += compared(t, a, office, fmt.Sprint("user ", i), false, 1)
		}
		require.Equal(t, perAddress.burst, guesses)
		require.Equal(t, 1, compared(t, a, office, "bob", true, 1), "he has logged in from there")
		require.Equal(t, perUser.burst, compared(t, a, office, "bob", false, 100))
	})
}

// A flood for one user takes one place in the Hasher's queue, also from an address that is not counted.
func TestConcurrentAttempts(t *testing.T) {
	for from, want := range map[netip.Addr]int{office: perUser.burst, {}: hashQueueMax + 1} {
		bubble.Test(t, func(t *testing.T) {
			a := NewAttempts(1)
			var calls atomic.Int64
			var flood sync.WaitGroup
			for range 3 * hashQueueMax {
				flood.Go(func() {
					_, _ = a.Try(t.Context(), from, fresh("ann"), func() (bool, error) {
						calls.Add(1)
						time.Sleep(time.Millisecond)
						return false, nil
					})
				})
			}
			synctest.Wait()
			require.EqualValues(t, 1, calls.Load())
			require.Equal(t, 1, compared(t, a, from, "bob", true, 1))
			flood.Wait()
			require.EqualValues(t, want, calls.Load())
			require.Empty(t, a.lines)
		})
	}
}

func TestWaitingAttemptEndsWithItsContext(t *testing.T) {
	a := NewAttempts(1)
	ctx, cancel := context.WithCancel(t.Context())
	_, err := a.Try(ctx, office, fresh("ann"), func() (bool, error) {
		cancel()
		return a.Try(ctx, office, fresh("ann"), nil)
	})
	require.ErrorIs(t, err, context.Canceled)
	require.Empty(t, a.lines)
}

// Many addresses take bounded memory, and do not soon displace one that keeps guessing.
func TestAttemptsAreBounded(t *testing.T) {
	now, a, guesser := time.Unix(0, 0), NewAttempts(1), login{office, 1}
	guess := func() login { return login{office, serial.Add(1)} }
	for range perUser.burst {
		a.record(guesser, guess(), false, now)
	}
	for i := range 3 * rememberedMax {
		var ip [4]byte
		binary.BigEndian.PutUint32(ip[:], 10<<24+uint32(i))
		a.record(login{netip.AddrFrom4(ip), 1}, guess(), i%2 == 0, now)
		if i%(rememberedMax/4) == 0 {
			require.False(t, a.allows(guesser, now))
			a.record(guesser, guess(), false, now)
		}
	}
	for _, h := range []history{a.users, a.addresses, a.known, a.wrong} {
		require.LessOrEqual(t, len(h.recent)+len(h.older), rememberedMax)
	}
}
