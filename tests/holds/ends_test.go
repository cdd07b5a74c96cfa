//go:build integration

package holds

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/testing/bubble"
)

// wait is how long the successor waits for a holder that does not finish, from the end of the holder's context.
type wait struct{ atLeast, atMost time.Duration }

var (
	noWait       = wait{0, 0}
	oneStop      = wait{stopTime, stopTime}
	oneTTL       = wait{ttl, ttl}
	untilDone    = wait{forever, forever}
	ttlAndExpiry = wait{ttl, 2 * ttl} // the client renews for a TTL, and the lease then expires
)

// end is a column of the matrix: one way in which a hold ends.
type end struct {
	name string
	// cause ends the hold. It returns when nothing but the holder keeps the successor from starting.
	cause            func(*trial)
	handle, function wait
	cancels          bool // the caller's context ends
	expires          bool // the session passes its deadline, and nothing cuts the wait for its holders short
	closesClient     bool
	staysCutOff      bool
}

var ends = []end{
	{name: "reconnect", cause: reconnectAfter(soon), handle: oneTTL, function: oneTTL, expires: true},
	{name: "reconnect-just-in-time", cause: reconnectAfter(stopTime - soon), handle: oneTTL, function: oneTTL, expires: true},
	{name: "reconnect-too-late", cause: reconnectAfter(stopTime + soon), handle: oneStop, function: oneStop, expires: true},
	{name: "cut-off", cause: cutOff, handle: oneStop, function: oneStop, expires: true, staysCutOff: true},
	{name: "cut-off-twice", cause: cutOffTwice, handle: ttlAndExpiry.from(stopTime), function: ttlAndExpiry.from(stopTime), expires: true, staysCutOff: true},
	{name: "stall", cause: stall, handle: oneTTL, function: oneTTL, expires: true},
	{name: "restart", cause: restartAfter(soon), handle: oneTTL, function: oneTTL, expires: true},
	{name: "restart-after-expiry", cause: restartAfter(ttl / 2), handle: oneTTL, function: oneTTL, expires: true},
	{name: "restart-after-renewals", cause: restartAfter(ttl + stopTime), handle: oneTTL, function: oneTTL, expires: true},
	{name: "cancel", cause: cancel, handle: untilDone, function: untilDone, cancels: true},
	{name: "cancel-in-outage", cause: cancelInOutage, handle: untilDone, function: untilDone, cancels: true},
	{name: "close", cause: closeClient, handle: oneStop, function: ttlAndExpiry, closesClient: true},
	{name: "cancel-and-close", cause: cancelAndClose, handle: oneStop, function: ttlAndExpiry, cancels: true, closesClient: true},
	{name: "close-after-loss", cause: closeAfterLoss, handle: oneStop, function: oneTTL, closesClient: true},
	{name: "close-in-outage", cause: closeInOutage, handle: oneStop, function: ttlAndExpiry, closesClient: true},
	{name: "close-session", cause: closeSession, handle: oneStop, function: oneStop},
	{name: "revoke", cause: revoke, handle: noWait, function: noWait},
}

func (w wait) from(atLeast time.Duration) wait { return wait{atLeast, w.atMost} }

// waitFor returns how long the successor of kind k waits.
func (e end) waitFor(k kind) wait {
	switch {
	case k.is(consumer) && e.cancels && e.closesClient:
		return e.function.from(stopTime) // either can take effect first
	case k.is(consumer) && e.cancels, k.is(id) && e.expires:
		return oneStop
	case k.is(action) && e.cancels && !e.closesClient:
		return oneTTL
	case k.is(assigned):
		return wait{e.function.atLeast, forever}
	case k.is(function):
		return e.function
	}
	return e.handle
}

// reconnectAfter cuts the holder off until d after the loss. Its lease expires one stop time after the loss.
func reconnectAfter(d time.Duration) func(*trial) {
	return func(tr *trial) {
		restore := tr.holder.link.Down()
		tr.awaitLoss()
		bubble.Sleep(d)
		restore()
	}
}

func cutOff(tr *trial) {
	tr.holder.link.Down()
	tr.awaitLoss()
}

// cutOffTwice lets the holder renew once after the loss.
func cutOffTwice(tr *trial) {
	reconnectAfter(soon)(tr)
	bubble.Sleep(time.Second)
	tr.holder.link.Down()
	bubble.Sleep(ttl)
}

// stall keeps the holder's connections open, and delivers their data only after the loss.
func stall(tr *trial) {
	resume := tr.holder.stall()
	tr.awaitLoss()
	bubble.Sleep(soon)
	resume()
}

// restartAfter stops the cluster until d after the loss. It then gives each lease a new TTL.
func restartAfter(d time.Duration) func(*trial) {
	return func(tr *trial) {
		restoreHolder, restoreSuccessor := tr.holder.link.Down(), tr.successor.link.Down()
		tr.cluster.Kill(0)
		tr.awaitLoss()
		bubble.Sleep(d)
		tr.cluster.Restart(0)
		restoreHolder()
		restoreSuccessor()
	}
}

func cancel(tr *trial) { tr.cancelHolder() }

// cancelInOutage cancels during an outage that the session survives.
func cancelInOutage(tr *trial) {
	restore := tr.holder.link.Down()
	bubble.Sleep(time.Second)
	tr.cancelHolder()
	bubble.Sleep(3 * time.Second)
	restore()
}

func closeClient(tr *trial) { tr.start(func() { _ = tr.holder.client.Close() }) }

func cancelAndClose(tr *trial) {
	cancel(tr)
	closeClient(tr)
}

func closeAfterLoss(tr *trial) {
	reconnectAfter(soon)(tr)
	bubble.Sleep(soon)
	closeClient(tr)
	bubble.Sleep(stopTime - 2*soon) // while Close waits for a neighbor, a lost hold passes on only after the stop time
}

// closeInOutage closes the client a second before the session's deadline, and reconnects after that deadline.
func closeInOutage(tr *trial) {
	restore := tr.holder.link.Down()
	bubble.Sleep(tr.session.Remaining() - time.Second)
	closeClient(tr)
	bubble.Sleep(time.Second + soon)
	restore()
	bubble.Sleep(stopTime) // Close may have given up, and left the lease to expire
}

func closeSession(tr *trial) { tr.start(func() { _ = tr.session.Close(context.Background()) }) }

func revoke(tr *trial) {
	require.NoError(tr.t, tr.successor.client.Revoke(tr.t.Context(), tr.session.ID()))
}
