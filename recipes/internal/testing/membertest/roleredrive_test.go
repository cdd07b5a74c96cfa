package membertest

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/pubsub"
)

func TestRoleThatRedrivesUnderASizeLimit(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		topic := openTopic(r, r.root, roleName)
		r.ok(errOf(topic.Publish(r.ctx, "a")), topic.SetRetention(r.ctx, pubsub.Retention{Age: time.Hour, Messages: 100}))
		runFor(r, 5*time.Second, func(ctx context.Context) error {
			bury := func(context.Context, *pubsub.Msg[string]) error { return pubsub.Discard(errRoleUse) }
			return topic.Group("mail").Run(ctx, bury, pubsub.From(pubsub.Earliest()))
		})
		ownGroup := []grant{{key: "topics/orders"}, {key: "latchkey.tx/", prefix: true}}
		for _, name := range []string{"log/", "segments", "counted", "groups/mail", "group/mail/"} {
			ownGroup = append(ownGroup, grant{key: "topic/orders:" + name, prefix: true})
		}
		group := openTopic(r, r.addUser("mail", client.ReadWrite, ownGroup), roleName).Group("mail")
		letters, err := group.DeadPage(r.ctx, pubsub.Offset{}, 1)
		r.ok(err)
		err = group.Redrive(r.ctx, letters[0])
		require.ErrorIs(t, err, client.ErrPermissionDenied)
		require.ErrorContains(t, err, `access to the prefix "shop/topic/orders:"`)

		r.grant("mail", client.ReadWrite, manualRoles(t)["topic"].grants)
		r.ok(group.Redrive(r.ctx, letters[0]))
	})
}
