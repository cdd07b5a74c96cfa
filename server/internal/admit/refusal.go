package admit

import (
	"sync"
	"time"
)

// logInterval is the least time between two log lines about one account and kind.
const logInterval = 10 * time.Second

// refusalLog limits the log lines about one share.
type refusalLog struct {
	mu     sync.Mutex // protects the fields below
	logged time.Time
	count  int // of the refusals since then
}

// note counts a refusal. It returns how many a log line stands for now, or 0 if none is due.
func (l *refusalLog) note(now time.Time) (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count++
	if now.Sub(l.logged) < logInterval {
		return 0
	}
	count = l.count
	l.count = 0
	l.logged = now
	return count
}

// Refuse counts and logs that the account did not get an amount, or lost it, and returns the client's error as it is. Every
// refusal passes here.
func (a *Account) Refuse(k Kind, amount int64, refusal error) error {
	a.refusals.Add(1)
	a.pool.refusals.Add(1)
	if count := a.shares[k].refused.note(time.Now()); count > 0 {
		a.pool.log.Warn("refused a client at a limit", "user", a.cfg.Name, "kind", k.String(), "amount", amount, "refusals", count, "err", refusal)
	}
	return refusal
}

// Refusals returns how often the account was refused.
func (a *Account) Refusals() uint64 { return a.refusals.Load() }

// Refusals returns how often any account was refused.
func (p *Pool) Refusals() uint64 { return p.refusals.Load() }
