package checkpoint

import (
	"log/slog"
	"sync"
	"time"
)

// progressInterval is the time before the first line about a pass over a file, and between two lines.
const progressInterval = 2 * time.Second

var silent = slog.New(slog.DiscardHandler)

// progress logs how far a long pass has come. It is safe for concurrent use.
type progress struct {
	log     *slog.Logger
	message string
	total   int

	mu     sync.Mutex // protects the fields below
	done   int
	logged time.Time
}

func newProgress(log *slog.Logger, message string, total int) *progress {
	return &progress{log: log, message: message, total: total, logged: time.Now()}
}

// advance counts one of the total.
func (p *progress) advance() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done++
	if time.Since(p.logged) < progressInterval {
		return
	}
	p.logged = time.Now()
	p.log.Info(p.message, "percent", 100*p.done/p.total)
}
