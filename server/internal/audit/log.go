package audit

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-go/latchkey/internal/loglimit"
	"github.com/latchkey-go/latchkey/internal/safejson"
)

// reportInterval is the time between two lines of the member's log about lines that could not be written here.
const reportInterval = 10 * time.Second

// Config configures a Log.
type Config struct {
	// File is appended to, and made with mode 0600 if it does not exist.
	File string
	// Reads has requests written that only read, too.
	Reads bool
	// Who returns the name of the user who makes a call, "" if he does not say or is not believed.
	Who func(ctx context.Context) string
	// Logger may be nil.
	Logger *slog.Logger
}

// Log is an audit log. It is safe for concurrent use.
type Log struct {
	cfg    Config
	failed atomic.Int64

	mu         sync.Mutex // protects the rest
	file       *os.File
	torn       bool // the file ends in the middle of a line
	failureLog loglimit.Throttle
}

// Open opens the file.
func Open(cfg Config) (*Log, error) {
	f, err := os.OpenFile(cfg.File, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("open audit log: %w", err)
	}
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	return &Log{file: f, torn: torn(cfg.File), cfg: cfg}, nil
}

// torn reports whether a file ends in the middle of a line, as far as it can be read.
func torn(name string) bool {
	info, err := os.Stat(name)
	if err != nil || !info.Mode().IsRegular() || info.Size() == 0 {
		return false
	}
	f, err := os.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()
	var last [1]byte
	_, err = f.ReadAt(last[:], info.Size()-1)
	return err == nil && last[0] != '\n'
}

// Close closes the file; what is recorded afterwards fails.
func (l *Log) Close() error { return l.file.Close() }

// Failed returns how many lines could not be written.
func (l *Log) Failed() int64 { return l.failed.Load() }

// entry is one line.
type entry struct {
	Time     time.Time `json:"time"`
	From     string    `json:"from,omitempty"`
	User     string    `json:"user,omitempty"`
	Method   string    `json:"method"`
	About    string    `json:"about,omitempty"`
	Keys     []keys    `json:"keys,omitempty"`
	MoreKeys int       `json:"more-keys,omitempty"`
	Outcome  string    `json:"outcome"`
	Error    string    `json:"error,omitempty"`
	Revision int64     `json:"revision,omitempty"`
}

// keys is a range of keys, and what was to be done with it.
type keys struct {
	Right string `json:"right"`
	Key   string `json:"key"`
	End   string `json:"end,omitempty"`
}

// write appends a line by one write, so that lines of several processes do not mix. What a full disk has left of an
// earlier one stands on a line of its own.
func (l *Log) write(e entry) {
	text, err := json.Marshal(e)
	line := append(safejson.Append(nil, text), '\n')
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		if l.torn {
			line = append([]byte{'\n'}, line...)
		}
		var n int
		if n, err = l.file.Write(line); n > 0 {
			l.torn = err != nil && line[n-1] != '\n'
		}
	}
	if err == nil {
		return
	}
	l.failed.Add(1)
	if l.failureLog.Allow(time.Now(), reportInterval) {
		l.cfg.Logger.Error("cannot write to the audit log", "lines", l.failed.Load(), "err", err)
	}
}
