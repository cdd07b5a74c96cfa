package cli

import (
	"encoding/json"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/cmd/internal/cli/cmdutil"
	"github.com/latchkey-go/latchkey/cmd/internal/daemon"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

// TestMemberCommands adds a member, starts it with the printed command, and goes
// through the others.
func TestMemberCommands(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.One(t, servertest.WithConfig(func(c *server.Config) { c.Membership.LooseReconfigCheck = true }))
		sh := &shell{t, strings.Join(c.Endpoints(), ",")}
		l := memnet.Listen(t)
		peer := "http://" + l.Addr().String()

		var added struct {
			ID, Command string
			Learner     bool
			Environment map[string]string
		}
		require.NoError(t, json.Unmarshal([]byte(sh.must("", "member", "add", "n4", "--peer-urls="+peer, "--learner", "-w", "json")), &added))
		require.True(t, added.Learner)
		require.Equal(t, "existing", added.Environment["ETCD_INITIAL_CLUSTER_STATE"])
		require.Contains(t, sh.must("", "member", "list"), added.ID+", unstarted, , "+peer)

		args := strings.Fields(added.Command)
		require.Equal(t, []string{"latchkey", "server"}, args[:2])
		o, err := daemon.ParseFlags(append(args[2:], "--data-dir="+t.TempDir(), "--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls="), nil)
		require.NoError(t, err)
		var environ []string
		for name, value := range added.Environment {
			environ = append(environ, name+"="+value)
		}
		byEnvironment, err := daemon.ParseFlags(nil, environ)
		require.NoError(t, err)
		byCommand, err := daemon.ParseFlags(args[2:], nil)
		require.NoError(t, err)
		require.Equal(t, byCommand.Config, byEnvironment.Config)
		o.Config.Sockets = server.Sockets{Client: memnet.Listen(t), Peer: l}
		o.Config.Logger = c.Config(0).Logger
		m, err := server.Start(t.Context(), o.Config)
		require.NoError(t, err)
		t.Cleanup(m.Kill)
		select {
		case <-m.Ready():
		case <-m.Done():
			t.Fatalf("the new member has stopped: %v", m.Err())
		}

		for out := ""; !strings.Contains(out, "promoted"); time.Sleep(pollPause) { // until it has caught up
			_, out, _ = sh.run("", "member", "promote", added.ID)
		}
		require.Equal(t, "Leadership transferred to "+added.ID+"\n", sh.must("", "move-leader", added.ID))
		_, _, errOut := sh.run("", "member", "update", added.ID, "--peer-urls="+c.Config(0).ListenPeerURLs[0])
		require.Contains(t, errOut, "Peer URLs already exists")
		require.Equal(t, "Member "+added.ID+" removed\n", sh.must("", "member", "remove", added.ID))
		<-m.Done()
		require.ErrorIs(t, m.Err(), server.ErrRemoved)

		first, second := "http://"+memnet.Addr(t), "http://"+memnet.Addr(t)
		if second < first { // they are printed in order
			first, second = second, first
		}
		code, simple, errOut := sh.run("", "member", "add", "n5", "--peer-urls="+first+","+second)
		require.Equal(t, cmdutil.ExitOK, code)
		require.Contains(t, errOut, "no quorum until this member runs")
		for _, line := range []string{
			"ETCD_NAME=\"n5\"\n", "ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
			"n5=" + first + ",n5=" + second, "\nlatchkey server --name=n5 ",
			"ETCD_INITIAL_ADVERTISE_PEER_URLS=\"" + first + "," + second + "\"\n",
		} {
			require.Contains(t, simple, line)
		}
	})
}

func TestMemberCommandsSayWhyTheClusterRefuses(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.ElectionTimeout = time.Second })) // the leader stays
		leader := c.Leader()
		follower, other := (leader+1)%3, (leader+2)%3
		c.Stop(other)
		sh := &shell{t, c.Endpoints()[follower]}
		_, _, errOut := sh.run("", "move-leader", cmdutil.HexID(c.Member(follower).ID()).String(), "--timeout=3s")
		require.Contains(t, errOut, "--endpoints must include the leader")
		require.NotContains(t, errOut, "majority")
		_, _, errOut = sh.run("", "member", "add", "d", "--peer-urls="+c.Config(other).ListenClientURLs[0])
		require.Contains(t, errOut, "the change could cost the quorum")
	})
}

func TestMemberCommandsRefuse(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		sh := &shell{t, memnet.Addr(t)}
		for _, args := range [][]string{
			{"member", "add", "n"}, {"member", "add", "--peer-urls=x"}, {"member", "remove"}, {"member", "remove", "xyz"},
			{"member", "update", "12"}, {"move-leader", "nobody"},
		} {
			code, _, errOut := sh.run("", args...)
			require.Equal(t, cmdutil.ExitUsage, code, "%v: %s", args, errOut)
		}
	})
}

func TestMemberReplace(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.LooseReconfigCheck = true }))
		sh := &shell{t, c.Endpoints()[0]}
		require.Contains(t, sh.must("", "member", "replace", "m2"), "is running and was not replaced")
		old := c.Member(2).ID()
		c.Stop(2)
		require.NoError(t, os.RemoveAll(c.Config(2).DataDir))

		lines, stop := sh.begin("member", "replace", "m2")
		for _, want := range []string{"removed member", "waiting for member"} {
			require.True(t, lines.Scan())
			require.Contains(t, lines.Text(), want)
		}
		require.NotEqual(t, cmdutil.ExitOK, stop())

		lines, stop = sh.begin("member", "replace", "m2")
		for _, want := range []string{"if it exits", "waiting for member"} {
			require.True(t, lines.Scan())
			require.Contains(t, lines.Text(), want)
		}
		c.Restart(2)
		last := ""
		for lines.Scan() {
			last = lines.Text()
		}
		require.Equal(t, cmdutil.ExitOK, stop())
		require.Contains(t, last, "has joined as a voter")
		require.NotEqual(t, old, c.Member(2).ID())
		members, err := c.Client().Members(t.Context())
		require.NoError(t, err)
		require.Len(t, members, 3)
		for _, m := range members {
			require.False(t, m.Learner)
		}
	})
}

func TestMemberReplaceLeavesAMemberThatOnlyItsPeersReach(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) {
			c.AdvertiseClientURLs = []string{"http://" + memnet.Addr(t)}
		}))
		for connected := 0; connected < 2; time.Sleep(pollPause) { // a second after they have connected
			status, err := c.Client().Status(t.Context(), c.Endpoints()[0])
			require.NoError(t, err)
			connected = len(status.Connected)
		}
		sh := &shell{t, c.Endpoints()[0]}
		require.Contains(t, sh.must("", "member", "replace", "m2"), "is running and was not replaced")
	})
}

// The cluster is left as by a command that is killed between the removal and the addition.
func TestMemberReplaceResumesAfterTheRemoval(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.LooseReconfigCheck = true }))
		sh := &shell{t, c.Endpoints()[0]}
		c.Stop(2)
		require.NoError(t, os.RemoveAll(c.Config(2).DataDir))
		interrupt := func(namespace string) (learner string) {
			lines, stop := sh.begin("member", "replace", "m2", "--namespace", namespace)
			for learner == "" {
				require.True(t, lines.Scan())
				_, learner, _ = strings.Cut(lines.Text(), "waiting for member ")
			}
			require.NotEqual(t, cmdutil.ExitOK, stop())
			return strings.Fields(learner)[0]
		}
		sh.must("", "member", "remove", interrupt("shop/"))
		time.Sleep(pollPause) // ids derive from the clock, which stands still in a bubble
		learner := interrupt("mail/")
		c.Restart(2)

		code, out, errOut := sh.run("", "member", "replace", "m2")
		require.Equal(t, cmdutil.ExitOK, code, errOut)
		require.Equal(t, "Member "+learner+" (m2) has joined as a voter\n", out)
		require.Empty(t, sh.must("", "get", "", "--prefix"))
	})
}

// A learner refuses logins, and its peers do not report it in its first second.
func TestMemberReplacePromotesALearnerThatRefusesTheLogin(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T) {
		c := servertest.Three(t, servertest.WithConfig(func(c *server.Config) { c.Membership.LooseReconfigCheck = true }))
		sh := &shell{t, c.Endpoints()[0]}
		c.Stop(2)
		require.NoError(t, os.RemoveAll(c.Config(2).DataDir))
		lines, stop := sh.begin("member", "replace", "m2")
		for !strings.Contains(lines.Text(), "waiting for member") {
			require.True(t, lines.Scan())
		}
		require.NotEqual(t, cmdutil.ExitOK, stop())
		sh.must("", "user", "add", "root:secret")
		sh.must("", "user", "grant-role", "root", "root")
		sh.must("", "auth", "enable")
		c.Restart(2)
		for !strings.Contains(sh.must("", "member", "list", "--user=root:secret"), "m2") {
			time.Sleep(pollPause)
		}

		lines, stop = sh.begin("member", "replace", "m2", "--user=root:secret")
		for lines.Scan() {
			require.NotContains(t, lines.Text(), "removed member")
		}
		require.Equal(t, cmdutil.ExitOK, stop())
	})
}
