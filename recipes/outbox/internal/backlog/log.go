package backlog

import (
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

// tooOld is the age at which waiting rows are logged.
const tooOld = 30 * time.Second

// The warnings of old rows. Only the last one leaves open whether a relay runs.
const (
	oldRows      = "outbox rows have waited too long; "
	relayIsSlow  = oldRows + "a relay is moving them, so if their number does not fall, read its log and look for a slow database or cluster"
	relayIsHere  = oldRows + "this process runs a relay, so if they do not move, look for its errors in this log or for a slow database"
	relayUnknown = oldRows + "read the log of the process that calls Run for this outbox, or start one if there is none"
)

// statsLog warns of old and refused rows once a minute. It limits the lines itself, because the client's logger would repeat
// the last one after the rows are gone.
type statsLog struct {
	log          *slog.Logger
	old, refused loglimit.Throttle
	warnedOfOld  bool
	last         table.Stats
}

func newStatsLog(log *slog.Logger) *statsLog { return &statsLog{log: loglimit.Unlimited(log)} }

func (l *statsLog) record(stats table.Stats, relaysHere bool) {
	now := time.Now()
	switch old := stats.OldestAge >= tooOld; {
	case old && l.old.Allow(now, loglimit.Period):
		l.log.Warn(l.oldRowsWarning(stats, relaysHere), "rows", stats.Waiting, "oldest", stats.OldestAge.Round(time.Second))
		l.warnedOfOld = true
	case !old && l.warnedOfOld:
		l.log.Info("outbox has no old rows any more")
		l.warnedOfOld = false
	}
	if stats.Refused > 0 && l.refused.Allow(now, loglimit.Period) {
		l.log.Warn("outbox has refused rows; read latchkey_outbox.refused, then set it to NULL or delete the rows", "rows", stats.Refused)
	}
	l.last = stats
}

// recordFailure forgets the last measurement, because rows that move after it may have stopped long before the next.
func (l *statsLog) recordFailure() { l.last = table.Stats{} }

func (l *statsLog) oldRowsWarning(stats table.Stats, relaysHere bool) string {
	switch {
	case l.last.Waiting > 0 && stats.FirstSeq > l.last.FirstSeq:
		return relayIsSlow
	case relaysHere:
		return relayIsHere
	default:
		return relayUnknown
	}
}
