package fairshare

import (
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
)

// logInterval is the least time between two log lines about one account and kind.
const logInterval = 10 * time.Second

// refusalLog limits the log lines about one share.
type refusalLog struct {
	throttle loglimit.Throttle
	unlogged atomic.Int64 // refusals since the last line
}

// Refuse counts and logs that the account did not get an amount, or lost it, and returns the client's error as it is. Every
// refusal passes here.
func (a *Account) Refuse(k Kind, amount int64, refusal error) error {
	a.refusals.Add(1)
	a.pool.refusals.Add(1)
	refused := &a.shares[k].refused
	refused.unlogged.Add(1)
	if refused.throttle.Allow(time.Now(), logInterval) {
		count := refused.unlogged.Swap(0)
		a.pool.log.Warn("refused a client at a limit", "user", a.cfg.Name, "kind", k.String(), "amount", amount, "refusals", count, "err", refusal)
	}
	return refusal
}

// Refusals returns how often the account was refused.
func (a *Account) Refusals() uint64 { return a.refusals.Load() }

// Refusals returns how often any account was refused.
func (p *Pool) Refusals() uint64 { return p.refusals.Load() }
