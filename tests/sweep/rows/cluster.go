package rows

import (
	"context"
	"errors"
	"slices"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// Peer URLs of a learner that never starts: Unix sockets that do not exist.
const (
	learnerURL = "unix://sweep-learner:1"
	movedURL   = "unix://sweep-learner:2"
	nextURL    = "unix://sweep-learner:3" // etcd derives a member's id from its URL and the second, and never reuses one
)

// clusterRows change the whole cluster.
func clusterRows() []sweep.Row {
	return []sweep.Row{
		compactRow(), passwordRow(), authRow("EnableAuth", true), authRow("DisableAuth", false),
		learnerRow("AddMember", "", learnerURL, func(ctx context.Context, c *client.Client, _ uint64) error {
			_, _, err := c.AddMember(ctx, []string{learnerURL}, true)
			return err
		}),
		learnerRow("UpdateMember", learnerURL, movedURL, func(ctx context.Context, c *client.Client, id uint64) error {
			return errOf(c.UpdateMember(ctx, id, []string{movedURL}))
		}),
		learnerRow("RemoveMember", learnerURL, "", func(ctx context.Context, c *client.Client, id uint64) error {
			return errOf(c.RemoveMember(ctx, id))
		}),
	}
}

func compactRow() sweep.Row {
	return sweep.Row{Name: "client.Client.Compact", Alone: true, Setup: func(t *sweep.Trial) sweep.Op {
		old := putKey(t, sweep.Name, "old")
		rev := putKey(t, sweep.Name, "new")
		return sweep.Op{
			Call:     func(ctx context.Context) error { return t.Client.Compact(ctx, rev) },
			Resolves: true,
			Effects: func() int {
				return sweep.Count(errors.Is(errOf(t.Other.Get(t.Ctx, sweep.Name, client.AtRevision(old))), client.ErrCompacted))
			},
			Works: func(ctx context.Context) error { return t.Client.Compact(ctx, putKey(t, sweep.Name, "last")) },
			Keeps: []string{sweep.Name},
		}
	}}
}

// passwordRow counts the changes of the cluster's users, and so needs it alone.
func passwordRow() sweep.Row {
	return sweep.Row{Name: "client.Client.ChangePassword", Alone: true, Setup: func(t *sweep.Trial) sweep.Op {
		changes := func() int {
			status, err := t.Other.AuthStatus(t.Ctx)
			require.NoError(t, err)
			return int(status.Revision)
		}
		require.NoError(t, t.Other.AddUser(t.Ctx, sweep.Name, "first"))
		before := changes()
		return sweep.Op{
			Call:    func(ctx context.Context) error { return t.Client.ChangePassword(ctx, sweep.Name, "second") },
			Effects: func() int { return changes() - before },
			Works: func(ctx context.Context) error {
				_ = t.Other.AddUser(ctx, sweep.Name, "first") // unless it still exists
				return t.Client.ChangePassword(ctx, sweep.Name, "third")
			},
		}
	}}
}

func authRow(method string, enable bool) sweep.Row {
	const root, password = "root", "secret"
	set := func(ctx context.Context, c *client.Client, enable bool) error {
		if enable {
			return c.EnableAuth(ctx)
		}
		return c.DisableAuth(ctx)
	}
	return sweep.Row{
		Name: "client.Client." + method, Alone: true,
		Configure: func(cfg *client.Config) { cfg.Username, cfg.Password = root, password },
		Setup: func(t *sweep.Trial) sweep.Op {
			c := t.Other
			require.NoError(t, errors.Join(c.AddUser(t.Ctx, root, password), c.AddRole(t.Ctx, root), c.GrantRole(t.Ctx, root, root)))
			require.NoError(t, set(t.Ctx, c, !enable))
			return sweep.Op{
				Call: func(ctx context.Context) error { return set(ctx, t.Client, enable) },
				Effects: func() int {
					status, err := c.AuthStatus(t.Ctx)
					require.NoError(t, err)
					return sweep.Count(status.Enabled == enable)
				},
				Works: func(ctx context.Context) error { return t.Client.DisableAuth(ctx) },
			}
		},
	}
}

// learnerRow changes the peer URL of the cluster's learner. "" stands for no learner.
func learnerRow(method, from, to string, call func(context.Context, *client.Client, uint64) error) sweep.Row {
	return sweep.Row{Name: "client.Client." + method, Alone: true, Setup: func(t *sweep.Trial) sweep.Op {
		learner := func() client.Member {
			members, err := t.Other.Members(t.Ctx)
			require.NoError(t, err)
			if i := slices.IndexFunc(members, func(m client.Member) bool { return m.Learner }); i >= 0 {
				return members[i]
			}
			return client.Member{PeerURLs: []string{""}}
		}
		if from != "" {
			_, _, err := t.Other.AddMember(t.Ctx, []string{from}, true)
			require.NoError(t, err)
		}
		id := learner().ID
		return sweep.Op{
			Call:    func(ctx context.Context) error { return call(ctx, t.Client, id) },
			Effects: func() int { return sweep.Count(learner().PeerURLs[0] == to) },
			Works: func(ctx context.Context) error {
				if id := learner().ID; id != 0 {
					return errOf(t.Client.RemoveMember(ctx, id))
				}
				_, _, err := t.Client.AddMember(ctx, []string{nextURL}, true)
				return err
			},
		}
	}}
}
