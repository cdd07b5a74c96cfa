package retention

import (
	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// addedLoss returns a consumer's loss with n more messages up to a revision, and whether that must be saved. Messages
// up to uncounted were trimmed without a stored count (invariant 3).
func addedLoss(p *store.Progress, n int64, until, uncounted client.Revision) (loss store.Loss, save bool) {
	loss = store.Loss{
		Messages: p.Loss.Messages + n,
		Until:    max(p.Loss.Until, until),
		Unknown:  p.Loss.Unknown || p.MayHaveLost(uncounted),
	}
	return loss, n != 0 || loss.Unknown != p.Loss.Unknown
}

// unloggedLoss returns how many lost messages a consumer has not logged yet, and whether it has anything to log.
func unloggedLoss(stored, logged store.Loss) (n int64, log bool) {
	recreated := stored.Messages < logged.Messages || stored.Messages == logged.Messages && stored.Until != logged.Until
	if recreated {
		logged = store.Loss{}
	}
	n = stored.Messages - logged.Messages
	return n, n > 0 || stored.Unknown && !logged.Unknown
}
