package server_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// etcd's clients add each watch to the stream that they have, however long it has been idle.
func TestIdleStreamTakesAnotherWatch(t *testing.T) {
	t.Parallel()
	for kind, refused := range map[string]bool{"simple": false, "jwt": true} {
		bubble.Test(t, func(t *testing.T) {
			r := newTokenRig(t, kind, 0, tokenEvent{})
			s := r.established(pb.Watch_Watch_FullMethodName, watchK)
			r.member.Elapse(2 * tokenTTL)
			r.must(s.SendMsg(watchK))
			var response pb.WatchResponse
			r.must(s.RecvMsg(&response))
			require.Equal(t, refused, response.Canceled, kind)

			r.must(r.root.ChangePassword(r.ctx, "admin", "q"))
			watchers := 2
			if refused {
				watchers = 1
			}
			require.Error(t, endAfterProgress(t, s, watchers))
		})
	}
}

// Clients open their pipes before they log in.
func TestStartingFleetIsNotReportedAsRefused(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		var last error
		for range 20 {
			pipe, err := latchkeyv1.NewPipeClient(r.conn).Carry(r.ctx)
			r.must(err)
			_, last = pipe.Recv()
		}
		require.ErrorContains(t, last, "without a login")
		require.NotContains(t, r.log.String(), "refused a client")
	})
}

func TestDenialsAreLoggedOnceAMinute(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		r.must(r.root.AddUser(r.ctx, "ann", "p"))
		r.must(r.root.AddRole(r.ctx, "shop"))
		r.must(r.root.GrantPermission(r.ctx, "shop", client.ReadWrite, "mine"))
		r.must(r.root.GrantRole(r.ctx, "ann", "shop"))
		ann, _ := r.member.ClientWith(client.Config{Username: "ann", Password: "p"})
		for _, pause := range []time.Duration{0, time.Second, time.Minute} {
			r.member.Elapse(pause)
			_, err := ann.Txn().Then(client.OpPut("mine", nil), client.OpPut("theirs", []byte("hunter2"))).Commit(r.ctx)
			require.ErrorIs(t, err, client.ErrPermissionDenied)
			for _, name := range []string{"ann", "hunter2"} {
				_, err = pb.NewAuthClient(r.conn).Authenticate(r.ctx, &pb.AuthenticateRequest{Name: name, Password: "hunter2"})
				require.Error(t, err)
			}
		}
		log := r.log.String()
		require.Equal(t, 2, strings.Count(log, `request=TxnRequest needs="write on theirs"`), log)
		require.Equal(t, 4, strings.Count(log, "refused a login"), log)
		require.NotContains(t, log, "hunter2")
	})
}

// Opening a queue or a topic looks for the keys of Kubernetes, and expects a denial.
func TestDeniedReadIsNotLogged(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		r := newTokenRig(t, "simple", 0, tokenEvent{})
		r.must(r.root.AddUser(r.ctx, "ann", "p"))
		ann, _ := r.member.ClientWith(client.Config{Username: "ann", Password: "p"})
		_, err := ann.Get(r.ctx, "/registry/", client.Prefix())
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.NotContains(t, r.log.String(), "denied a request")

		_, err = ann.Put(r.ctx, "theirs", nil)
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.Regexp(t, "level=INFO .*write on theirs", r.log.String())
	})
}
