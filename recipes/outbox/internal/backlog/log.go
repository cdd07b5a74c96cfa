package backlog

import (
	"log/slog"
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/recipes/outbox/internal/table"
)

// tooOld is the age at which waiting rows are logged.
const tooOld = 30 * time.Second

// statsLog warns of old and refused rows once a minute. It limits the lines itself, because the client's logger would repeat
// the last one after the rows are gone.
type statsLog struct {
	log          *slog.Logger
	old, refused loglimit.Throttle
	warnedOfOld  bool
}

func newStatsLog(log *slog.Logger) *statsLog { return &statsLog{log: loglimit.Unlimited(log)} }

func (l *statsLog) record(stats table.Stats) {
	now := time.Now()
	switch old := stats.OldestAge >= tooOld; {
	case old && l.old.Allow(now, loglimit.Period):
		l.log.Warn("outbox rows have waited too long; check that a process calls Run for this outbox, and read its log",
			"rows", stats.Waiting, "oldest", stats.OldestAge.Round(time.Second))
		l.warnedOfOld = true
	case !old && l.warnedOfOld:
		l.log.Info("outbox has no old rows any more")
		l.warnedOfOld = false
	}
	if stats.Refused > 0 && l.refused.Allow(now, loglimit.Period) {
		l.log.Warn("outbox has refused rows; read latchkey_outbox.refused, then set it to NULL or delete the rows", "rows", stats.Refused)
	}
}
