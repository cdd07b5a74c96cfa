package leasedkey

import (
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/internal/follow"
)

// errWatchLimit refuses a claim whose keys could not be watched.
var errWatchLimit = fmt.Errorf("%w: each held or awaited key needs a watch, and the client or its member has none left; "+
	"release some, use another client, or raise --max-watches-per-stream", client.ErrLimit)

// limited has the sessions in which a claim is polling its key for want of a watch,
// each with the time of the last refusal.
//
// A claim's watch starts after it was granted, so a limit shows too late for that
// claim. It keeps its keys, and new claims are refused until the polling has ended.
var limited sync.Map

func noteWatchLimit(s *client.Session) {
	now := time.Now()
	limited.Store(s, now)
	time.AfterFunc(2*follow.PollInterval, func() { limited.CompareAndDelete(s, now) })
}

func checkWatchLimit(s *client.Session) error {
	if _, ok := limited.Load(s); ok {
		return errWatchLimit
	}
	return nil
}
