package membertest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/testing/bubble"
	"github.com/latchkey-go/latchkey/recipes/election"
)

// The requester cannot watch the candidates' records, and still recognizes a successor that restarts and then leads briefly.
func TestHandOverUnderANarrowRole(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r := newRoleRig(t)
		admin := election.New[string](r.addUser("app", client.ReadWrite, manualRoles(t)["election"].grants), roleName)
		leadBriefly := func(id string) error {
			l, err := election.New[string](r.login("app"), roleName, election.WithIdentity(id)).Campaign(r.ctx, id)
			if err != nil {
				return err
			}
			return l.Resign(r.ctx)
		}
		term, err := admin.Campaign(r.ctx, "a")
		r.ok(err)
		skipped := r.start(func() error { return leadBriefly("b") })
		r.start(func() error { return leadBriefly("c") })
		handedOver := r.start(func() error { return admin.RequestHandOver(r.ctx, "c", "deploy") })
		restarted := r.start(func() error { return leadBriefly("c") })
		require.Len(t, term.StepDownRequested(), 1)
		r.ok(term.Resign(r.ctx))
		handedOver()
		restarted()
		skipped()
		r.requireNoDenials()
	})
}
