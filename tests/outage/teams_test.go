package outage

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/discovery"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/tests/fixture"
)

// teams is a member that the teams a and b share. Each has a namespace of its name.
type teams struct {
	*testing.T
	ctx    context.Context
	member *fixture.Member
	root   *client.Client
	users  bool
}

func newTeams(t *testing.T, storeBytes int64) *teams {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	t.Cleanup(cancel)
	member := fixture.Start(t, func(c *server.Config) {
		c.QuotaBytes = storeBytes
		c.Auth.BcryptCost = 4
	})
	member.Elapse(5 * time.Second) // the cluster version rises
	return &teams{T: t, ctx: ctx, member: member, root: member.Client()}
}

// withUsers gives each team a user that may use only its namespace.
func (s *teams) withUsers() *teams {
	for _, user := range []string{"root", "a", "b"} {
		require.NoError(s, s.root.AddUser(s.ctx, user, password))
		require.NoError(s, s.root.AddRole(s.ctx, user))
		require.NoError(s, s.root.GrantRole(s.ctx, user, user))
		require.NoError(s, s.root.GrantPermission(s.ctx, user, client.ReadWrite, user+"/", client.Prefix()))
	}
	require.NoError(s, s.root.EnableAuth(s.ctx))
	s.root, _ = s.member.ClientWith(client.Config{Username: "root", Password: password})
	s.users = true
	return s
}

// client returns a new client of a team.
func (s *teams) client(team string) *client.Client {
	var conf client.Config
	if s.users {
		conf = client.Config{Username: team, Password: password}
	}
	c, _ := s.member.ClientWith(conf)
	return c.Namespace(team + "/")
}

// fill calls write with new names and ever smaller values, until there is no space for an empty one.
func (s *teams) fill(write func(name, value string) error) {
	for _, size := range []int{64 << 10, 2 << 10, 0} {
		var err error
		for i := 0; err == nil && i < 1000; i++ {
			err = write(fmt.Sprint(size, "-", i), strings.Repeat("x", size))
		}
		require.ErrorIs(s, err, client.ErrNoSpace)
	}
}

func (s *teams) fillWithPuts(team string) {
	c := s.client(team)
	s.fill(func(name, value string) error { return errorOf(c.Put(s.ctx, name, []byte(value))) })
}

// fillWithRegistrations also takes all that the team can get of the reserve.
func (s *teams) fillWithRegistrations(team string) {
	c := s.client(team)
	s.fill(func(name, value string) error {
		return errorOf(discovery.Register(s.ctx, c, discovery.Instance[string]{Service: "leak", ID: name, Addr: "h:1", Meta: value}))
	})
}

// await lets time pass until a condition holds.
func (s *teams) await(what string, holds func() bool) {
	s.Helper()
	for !holds() {
		require.NoError(s, s.ctx.Err(), "waiting until %s", what)
		s.member.Elapse(time.Second)
	}
}

// start runs a long call until the test ends.
func (s *teams) start(run func(context.Context) error) {
	ctx, cancel := context.WithCancel(s.ctx)
	ended := make(chan error, 1)
	go func() { ended <- run(ctx) }()
	s.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			require.ErrorIs(s, err, context.Canceled)
		}
	})
}

func errorOf[T any](_ T, err error) error { return err }
