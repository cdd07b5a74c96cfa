package inmemory

import (
	"log/slog"
	"sync"
	"testing/synctest"

	"github.com/latchkey-go/latchkey/client"
)

// WarningClient is Client with a function that waits until the bubble is idle, and returns the warnings and errors that
// the client has logged since its last call.
func (m *Member) WarningClient() (c *client.Client, warnings func() string) {
	log := new(warningLog)
	c, _ = m.ClientWith(client.Config{Logger: slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelWarn}))})
	return c, log.take
}

type warningLog struct {
	mu   sync.Mutex // protects text
	text string
}

func (l *warningLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text += string(p)
	return len(p), nil
}

func (l *warningLog) take() string {
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	text := l.text
	l.text = ""
	return text
}
