package console

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/internal/testing/memnet"
	"github.com/latchkey-go/latchkey/recipes/batch"
	"github.com/latchkey-go/latchkey/recipes/queue"
	"github.com/latchkey-go/latchkey/server"
	"github.com/latchkey-go/latchkey/server/servertest"
)

const deadPhotos = "queue?name=photos&state=dead"

func batchLinks(page string) []string { return submatches(`href="\./(batch\?[^"]*)"`, page) }

func TestDeadLetterLeadsToItsBatch(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		c := servertest.One(t).Client()
		b := open(t, c, Config{})
		r := newBatchRig(t, c, "albums", batch.AllowRetry())
		_, err := r.photos.Enqueue(t.Context(), "of no batch")
		require.NoError(t, err)
		r.finish(queue.Discard(errors.New("no JPEG")))
		list := b.page(deadPhotos)
		redrive := buttonsOf(list)["queue-redrive"]
		require.NotContains(t, list+b.page(jobLinks(list)[0]), "batch-hint")
		require.NotContains(t, b.ask(redrive, "").text, "batch")

		r.fail("trip")
		const trip = "batch?id=trip&name=albums"
		require.Contains(t, b.page(trip), "then retry the batch")
		letter := jobLinks(b.page(trip))[0]
		require.Contains(t, b.page(letter), "Retry the batch on its page")
		require.Equal(t, []string{trip, trip}, batchLinks(b.page(letter)))
		require.Equal(t, []string{trip}, batchLinks(b.current(deadPhotos)))
		require.Contains(t, b.ask(redrive, "").text, "dead letters of a batch")

		_, err = c.Delete(t.Context(), "batch/albums/", client.Prefix()) // as an earlier release does, which leaves the letter
		require.NoError(t, err)
		newBatchRig(t, c, "albums").fail("trip")
		require.Empty(t, batchLinks(b.current(letter)), "the letter is of the deleted batch")
		require.Contains(t, b.page(jobLinks(b.page(trip))[0]), "does not make the batch succeed")
		require.Empty(t, batchLinks(b.current(deadPhotos)), "no batch can be retried")

		for i := range hintedBatchesMax {
			r.fail(fmt.Sprint("more-", i))
		}
		list = b.current(deadPhotos)
		require.Len(t, batchLinks(list), hintedBatchesMax)
		require.Contains(t, list, "and perhaps of others")

		plain := newBatchRig(t, c, "albums")
		for i := range hintedBatchesMax {
			plain.fail(fmt.Sprint("plain-", i))
		}
		require.Contains(t, b.current(deadPhotos), "dead letters of many batches")
	})
}

func TestDeadLetterOfABatchNeedsOnlyToReadItsQueue(t *testing.T) {
	t.Parallel()
	bubble.Test(t, func(t *testing.T) {
		ctx := t.Context()
		cluster := servertest.One(t, servertest.WithConfig(func(conf *server.Config) { conf.Auth.BcryptCost = 4 }))
		c := cluster.Client()
		newBatchRig(t, c, "albums", batch.AllowRetry()).fail("trip")
		require.NoError(t, errors.Join(
			c.AddUser(ctx, "root", "secret"), c.GrantRole(ctx, "root", "root"),
			c.AddUser(ctx, "viewer", "view"), c.AddRole(ctx, "viewer"), c.GrantRole(ctx, "viewer", "viewer"),
			c.GrantPermission(ctx, "viewer", client.Read, "q/photos/", client.Prefix()),
			c.EnableAuth(ctx)))
		b := open(t, c, Config{Login: func(user, password string) (*client.Client, error) {
			return client.New(client.Config{Endpoints: cluster.Endpoints(), Dialer: memnet.Dial, Username: user, Password: password})
		}})
		require.Equal(t, http.StatusSeeOther, b.post("login", "user=viewer&password=view"))
		list := b.page(deadPhotos)
		letter := b.page(jobLinks(list)[0])
		require.Contains(t, letter, "no JPEG")
		require.Empty(t, batchLinks(list+letter))
		require.Equal(t, http.StatusForbidden, b.post("do?action=batch-delete&name=albums&id=trip", "confirmed=yes"))
	})
}
