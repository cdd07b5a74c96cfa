package rows

import (
	"context"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// leaseTTL outlasts a trial, so that no lease of these rows ends by itself.
const leaseTTL = time.Hour

func leaseRows() []sweep.Row {
	newSession := func(ctx context.Context, c *client.Client) (*client.Session, error) {
		return c.NewSession(ctx, client.SessionTTL(leaseTTL))
	}
	idOf := func(s *client.Session, err error) (client.LeaseID, error) {
		if err != nil {
			return 0, err
		}
		return s.ID(), nil
	}
	return []sweep.Row{
		grantRow("Grant", func(ctx context.Context, c *client.Client) (client.LeaseID, error) {
			lease, err := c.Grant(ctx, leaseTTL)
			return lease.ID, err
		}),
		grantRow("NewSession", func(ctx context.Context, c *client.Client) (client.LeaseID, error) { return idOf(newSession(ctx, c)) }),
		grantRow("Session", func(ctx context.Context, c *client.Client) (client.LeaseID, error) { return idOf(c.Session(ctx)) }),
		revokeRow("Client.Revoke", func(ctx context.Context, t *sweep.Trial, s *client.Session) error {
			return t.Client.Revoke(ctx, s.ID())
		}),
		revokeRow("Session.Close", func(ctx context.Context, _ *sweep.Trial, s *client.Session) error { return s.Close(ctx) }),
		{Name: "client.Client.Close", Setup: func(t *sweep.Trial) sweep.Op {
			s, err := t.Client.Session(t.Ctx) // it expires if Close gives up
			require.NoError(t, err)
			require.NoError(t, errOf(t.Client.Put(t.Ctx, sweep.Name, nil, client.WithLease(s.ID()))))
			return sweep.Op{
				Call:     func(context.Context) error { return t.Client.Close() },
				Resolves: true,
				Effects:  func() int { return 1 - liveLeases(t) },
				Works:    func(context.Context) error { return t.Client.Close() },
			}
		}},
	}
}

// liveLeases counts the leases that the trial's client has asked for and that exist.
func liveLeases(t *sweep.Trial) (n int) {
	for _, id := range t.Leases() {
		_, err := t.Other.TimeToLive(t.Ctx, id)
		if !errors.Is(err, client.ErrLeaseNotFound) {
			require.NoError(t, err)
			n++
		}
	}
	return n
}

func grantRow(name string, grant func(context.Context, *client.Client) (client.LeaseID, error)) sweep.Row {
	return sweep.Row{Name: "client.Client." + name, Setup: func(t *sweep.Trial) sweep.Op {
		return sweep.Op{
			Call:     func(ctx context.Context) error { return errOf(grant(ctx, t.Client)) },
			Resolves: true,
			Effects:  func() int { return liveLeases(t) },
			Works: func(ctx context.Context) error {
				id, err := grant(ctx, t.Client)
				if err != nil {
					return err
				}
				if _, err := t.Client.Put(ctx, sweep.Name, nil, client.WithLease(id)); err != nil {
					return err
				}
				return t.Client.Revoke(ctx, id)
			},
		}
	}}
}

func revokeRow(name string, revoke func(context.Context, *sweep.Trial, *client.Session) error) sweep.Row {
	return sweep.Row{Name: "client." + name, Setup: func(t *sweep.Trial) sweep.Op {
		s, err := t.Client.NewSession(t.Ctx, client.SessionTTL(leaseTTL))
		require.NoError(t, err)
		require.NoError(t, errOf(t.Client.Put(t.Ctx, sweep.Name, nil, client.WithLease(s.ID()))))
		gone := func(err error) error {
			if errors.Is(err, client.ErrLeaseNotFound) {
				return nil
			}
			return err
		}
		return sweep.Op{
			Call:      func(ctx context.Context) error { return revoke(ctx, t, s) },
			Repeat:    func(ctx context.Context) error { return gone(revoke(ctx, t, s)) },
			Resolves:  true,
			Effects:   func() int { return 1 - liveLeases(t) },
			Interfere: func() { require.NoError(t, gone(errOf(t.Other.Put(t.Ctx, "attached", nil, client.WithLease(s.ID()))))) },
			Works:     func(ctx context.Context) error { return gone(t.Client.Revoke(ctx, s.ID())) },
		}
	}}
}
