package rows

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// setting is one fact about users and roles that two operations turn on and off. The user and the role have the same name.
type setting struct {
	notOnEtcd bool
	on, off   func(ctx context.Context, c *client.Client, name string) error
	isOn      func(ctx context.Context, c *client.Client, name string) (bool, error)
	needsBoth bool // the user and the role must exist
}

func listed(name string, names []string, err error) (bool, error) {
	return slices.Contains(names, name), err
}

func userRows() []sweep.Row {
	user := setting{
		on:  func(ctx context.Context, c *client.Client, name string) error { return c.AddUser(ctx, name, "secret") },
		off: func(ctx context.Context, c *client.Client, name string) error { return c.DeleteUser(ctx, name) },
		isOn: func(ctx context.Context, c *client.Client, name string) (bool, error) {
			users, err := c.Users(ctx)
			return listed(name, users, err)
		},
	}
	withoutPassword := user
	withoutPassword.on = func(ctx context.Context, c *client.Client, name string) error {
		return c.AddUserWithoutPassword(ctx, name)
	}
	role := setting{
		on:  func(ctx context.Context, c *client.Client, name string) error { return c.AddRole(ctx, name) },
		off: func(ctx context.Context, c *client.Client, name string) error { return c.DeleteRole(ctx, name) },
		isOn: func(ctx context.Context, c *client.Client, name string) (bool, error) {
			roles, err := c.Roles(ctx)
			return listed(name, roles, err)
		},
	}
	grant := setting{
		needsBoth: true,
		on:        func(ctx context.Context, c *client.Client, name string) error { return c.GrantRole(ctx, name, name) },
		off:       func(ctx context.Context, c *client.Client, name string) error { return c.RevokeRole(ctx, name, name) },
		isOn: func(ctx context.Context, c *client.Client, name string) (bool, error) {
			roles, err := c.UserRoles(ctx, name)
			return listed(name, roles, err)
		},
	}
	permission := setting{
		needsBoth: true,
		on: func(ctx context.Context, c *client.Client, name string) error {
			return c.GrantPermission(ctx, name, client.Read, sweep.Name)
		},
		off: func(ctx context.Context, c *client.Client, name string) error {
			return c.RevokePermission(ctx, name, sweep.Name)
		},
		isOn: func(ctx context.Context, c *client.Client, name string) (bool, error) {
			permissions, err := c.Permissions(ctx, name)
			return len(permissions) > 0, err
		},
	}
	quota := setting{
		notOnEtcd: true,
		on:        func(ctx context.Context, c *client.Client, _ string) error { return c.SetQuota(ctx, "limited/", 1<<20) },
		off:       func(ctx context.Context, c *client.Client, _ string) error { return c.RemoveQuota(ctx, "limited/") },
		isOn: func(ctx context.Context, c *client.Client, _ string) (bool, error) {
			quotas, err := c.QuotasOf(ctx, "limited/")
			return len(quotas) > 0, err
		},
	}
	return []sweep.Row{
		quota.row("SetQuota", true), quota.row("RemoveQuota", false),
		user.row("AddUser", true), withoutPassword.row("AddUserWithoutPassword", true), user.row("DeleteUser", false),
		role.row("AddRole", true), role.row("DeleteRole", false),
		grant.row("GrantRole", true), grant.row("RevokeRole", false),
		permission.row("GrantPermission", true), permission.row("RevokePermission", false),
	}
}

// row turns the setting on or off. The other client turns it the other way round: it undoes the operation, or makes the
// same change first.
func (s setting) row(method string, on bool) sweep.Row {
	do, undo := s.on, s.off
	if !on {
		do, undo = undo, do
	}
	return sweep.Row{Name: "client.Client." + method, NotOnEtcd: s.notOnEtcd, Setup: func(t *sweep.Trial) sweep.Op {
		name := t.Client.Prefix() // users and roles have no namespace
		if s.needsBoth {
			require.NoError(t, errors.Join(t.Other.AddUser(t.Ctx, name, "secret"), t.Other.AddRole(t.Ctx, name)))
		}
		if !on {
			require.NoError(t, undo(t.Ctx, t.Other, name))
		}
		done := func() bool {
			isOn, err := s.isOn(t.Ctx, t.Other, name)
			if !errors.Is(err, client.ErrUserNotFound) && !errors.Is(err, client.ErrRoleNotFound) {
				require.NoError(t, err)
			}
			return isOn == on
		}
		var undone atomic.Int64 // by the other client; negative if it has made the change itself
		return sweep.Op{
			Call:    func(ctx context.Context) error { return do(ctx, t.Client, name) },
			Effects: func() int { return int(undone.Load()) + sweep.Count(done()) },
			Interfere: func() {
				if done() {
					require.NoError(t, undo(t.Ctx, t.Other, name))
					undone.Add(1)
				} else {
					require.NoError(t, do(t.Ctx, t.Other, name))
					undone.Add(-1)
				}
			},
			Works: func(ctx context.Context) error {
				if s.needsBoth && t.Destroyed() {
					_, _ = t.Other.AddUser(ctx, name, "secret"), t.Other.AddRole(ctx, name) // unless they still exist
				}
				if done() {
					return undo(ctx, t.Client, name)
				}
				return do(ctx, t.Client, name)
			},
		}
	}}
}
