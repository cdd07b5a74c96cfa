// Package tlsfiles reads the PEM files of a TLS client, and logs the problems of any PEM file once for each content.
// Package pemfile has the rules for the content.
package tlsfiles

import (
	"cmp"
	"crypto/sha256"
	"log/slog"
	"sync"
	"weak"

	"github.com/latchkey-go/latchkey/internal/pemfile"
)

// warnedMax bounds the warnings that a process remembers. Beyond it all are forgotten, and each may be logged once more.
const warnedMax = 1024

// warning is one problem of one content, for one logger.
type warning struct {
	log     weak.Pointer[slog.Logger]
	file    string
	content [sha256.Size]byte
	problem string
}

// warningSet holds the warnings that were logged.
type warningSet struct {
	mu   sync.Mutex // protects seen
	seen map[warning]bool
}

// warned belongs to the process, because a client.TLSFiles has no state, and the parts of a member may share a file.
var warned warningSet

// add reports whether w is new.
func (s *warningSet) add(w warning) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.seen[w] {
		return false
	}
	if s.seen == nil || len(s.seen) >= warnedMax {
		s.seen = make(map[warning]bool)
	}
	s.seen[w] = true
	return true
}

// Warn logs the problems of the file with that name, except those that log has already got for the same content.
// A nil log stands for slog.Default.
func Warn(log *slog.Logger, name string, file pemfile.File, problems pemfile.Problems) {
	log = cmp.Or(log, slog.Default())
	for _, problem := range problems.Describe() {
		if warned.add(warning{log: weak.Make(log), file: name, content: file.Sum, problem: problem}) {
			log.Warn("a block of a PEM file is damaged or unused: repair or remove it", "file", name, "block", problem)
		}
	}
}
