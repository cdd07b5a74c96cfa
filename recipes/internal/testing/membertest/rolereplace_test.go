package membertest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/queue"
)

func TestRolesThatReplaceJobs(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		all := openJobs(r, r.root)
		sections := func(names ...string) (grants []grant) {
			for _, name := range names {
				grants = append(grants, grant{key: "q/" + all.Name() + "/" + name + "/", prefix: true})
			}
			return grants
		}
		open := func(user string, readWrite ...string) (*client.Client, *queue.Queue[int]) {
			c := r.addUser(user, client.Read, sections("m", "w"))
			r.grant(user, client.ReadWrite, sections(readWrite...))
			q, err := queue.Open[int](r.ctx, c, all.Name(), queue.MustExist())
			r.ok(err)
			return c, q
		}
		opts := []queue.EnqueueOption{queue.Unique("key"), queue.Replace()}

		c, adder := open("adder", "i", "p", "u")
		id, err := adder.Enqueue(r.ctx, 1, queue.Unique("key"))
		r.ok(err)
		for _, denial := range []error{errOf(adder.Enqueue(r.ctx, 2, opts...)), errOf(adder.CancelUnique(r.ctx, "key"))} {
			require.ErrorIs(t, denial, client.ErrPermissionDenied)
			require.NotErrorIs(t, denial, client.ErrUncertain)
			require.ErrorContains(t, denial, "needs readwrite on")
			require.ErrorContains(t, denial, `"shop/q/`+all.Name()+`/m/"`)
		}
		denial := c.Update(r.ctx, func(tx *client.Tx) error { return errOf(adder.EnqueueTx(tx, 2, opts...)) })
		require.ErrorIs(t, denial, client.ErrPermissionDenied)
		require.ErrorContains(t, denial, all.Name()+"/m/")
		r.ok(errOf(all.Get(r.ctx, id)))

		_, remover := open("remover", "i", "m", "p", "u")
		r.ok(errOf(remover.Enqueue(r.ctx, 3, opts...)))
		removed, err := remover.CancelUnique(r.ctx, "key")
		r.ok(err)
		require.True(t, removed)

		id, err = adder.Enqueue(r.ctx, 4, queue.Unique("key"))
		r.ok(err, all.Bury(r.ctx, id), all.KeepFinished(r.ctx, time.Hour, 100))
		_, err = adder.Enqueue(r.ctx, 5, queue.Unique("key"))
		require.NoError(t, err, "neither a letter nor a record needs a permission of a role that only adds")
		for _, denial := range []error{errOf(remover.Enqueue(r.ctx, 6, opts...)), errOf(remover.CancelUnique(r.ctx, "key"))} {
			require.ErrorIs(t, denial, client.ErrPermissionDenied)
			require.NotContains(t, denial.Error(), `"shop/q/`+all.Name()+`/r/"`, "a removal goes on without its record")
			require.ErrorContains(t, denial, `"shop/q/`+all.Name()+`/x/"`)
		}
		r.grant("remover", client.ReadWrite, sections("x"))
		r.ok(errOf(remover.Enqueue(r.ctx, 7, opts...)))
		require.ErrorIs(t, errOf(all.Get(r.ctx, id)), queue.ErrNotFound)
	})
}
