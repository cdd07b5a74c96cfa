package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/overrun"
	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// deliver makes the call of a pulling worker. It waits for the caller outside the handler, because a delivery is a handle:
// one that is left unfinished does not hang, and delays its worker and Client.Close only for the stop time.
func (j *job) deliver(ctx context.Context, call attempt.Call) error {
	release, err := call.Session.Hold()
	if err != nil {
		return j.slot.Call(ctx, call) // which does not call the handler
	}
	err = j.slot.Call(ctx, call)
	inUse, ok := errors.AsType[*InUseError](err)
	switch {
	case !ok || inUse.await(call.Session.StopTime()):
		release()
	case call.Session.Err() == nil:
		j.member.conf.Store.Subject().Log.Warn(overrun.Message, "id", call.ID, "stop_time", call.Session.StopTime())
		release()
	case errors.Is(call.Session.Err(), client.ErrSessionExpired):
		j.member.late.add(call.Session, inUse.Finished, release)
	default: // Close waits no longer, and logs the holders that are not released
	}
	return err
}

// ackError returns the error of a refused transaction for the caller of Ack.
func (j *job) ackError(err error) error {
	if j.txResent && !errors.Is(err, client.ErrUncertain) {
		return fmt.Errorf("%w: %w", client.ErrUncertain, err)
	}
	return err
}

// reportUnfinished logs that a loop has long been asking for a job which it cannot get: it may have skipped deliveries
// without finishing them, and no timeout will free their slots. It is called on the loop.
func (m *member) reportUnfinished(now time.Time) {
	if m.wanted.Load() <= 0 || m.running < m.conf.Concurrency || m.conf.Timeout > 0 {
		return
	}
	for _, j := range m.jobs {
		if now.Sub(j.began) < attempt.StallAfter || j.item.Timeout > 0 {
			return
		}
	}
	m.conf.Store.Log.Warn("unfinished deliveries occupy every slot; call Ack or Finish on each, or set WithTimeout", "slots", m.running)
}
