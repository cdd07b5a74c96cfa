package pubsub

import (
	"sync"
	"time"
	"uuid"

	"github.com/latchkey-go/latchkey/recipes/internal/shared"
)

// interruptedFor is how long a Run that has ended with its session can be continued.
const interruptedFor = 24 * time.Hour

// interrupted has the ids of a client's Runs of one group that have ended with their sessions. The next Runs continue
// them, which shows that the process has not crashed.
type interrupted struct {
	mu  sync.Mutex // protects ids
	ids []string
}

func (t *topic) holdInterrupted(group string) (_ *interrupted, release func()) {
	return shared.NewRef(t.handle.Client, [2]string{t.Name(), group}, shared.Config[interrupted]{Idle: interruptedFor}).Hold()
}

// runID returns the id of a Run that begins: that of an interrupted one, or else a new one.
func (t *topic) runID(group string) string {
	runs, release := t.holdInterrupted(group)
	defer release()
	runs.mu.Lock()
	defer runs.mu.Unlock()
	if len(runs.ids) == 0 {
		return uuid.New().String()
	}
	id := runs.ids[0]
	runs.ids = runs.ids[1:]
	return id
}

// interrupt records that a Run has ended with its session.
func (t *topic) interrupt(group, id string) {
	runs, release := t.holdInterrupted(group)
	defer release()
	runs.mu.Lock()
	defer runs.mu.Unlock()
	runs.ids = append(runs.ids, id)
}
