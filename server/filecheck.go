package server

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/latchkey-go/latchkey/internal/backoff"
	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// fileCheckInterval is the time between two checks that the member's files still have their names.
const fileCheckInterval = time.Second

// checkFiles ends the member once one of its files is gone. It has its own timer, so that neither load nor a slow
// checkpoint delays it. It logs the first of a series of checks that cannot tell, as for lack of file descriptors.
func (s *server) checkFiles() {
	var previous error
	for backoff.Sleep(s.stopped, fileCheckInterval) {
		err := s.dir.CheckFiles()
		if errors.Is(err, ErrDataLost) {
			s.fail(err)
			return
		}
		if err != nil && previous == nil {
			s.log.Warn("cannot check that the member's files still exist; retrying", "err", err)
		}
		previous = err
	}
}

// recordLostFiles marks the directory of a member that has ended because its files are gone. Its supervisor starts it
// again at once, and it would then serve an empty store.
func (s *server) recordLostFiles() {
	if !errors.Is(context.Cause(s.stopped), disk.ErrGone) {
		return
	}
	if err := s.dir.MarkFilesLost(); err != nil {
		s.log.Error("cannot mark the data directory; the next start may found an empty cluster", "err", err)
	}
}

// explainMissingFile returns the reason for a fatal error that a deleted file has caused before checkFiles noticed it, and
// any other error unchanged.
func (s *server) explainMissingFile(err error) error {
	if !errors.Is(err, fs.ErrNotExist) || !isClosed(s.loaded) || s.stopped.Err() != nil {
		return err
	}
	if lost := s.dir.CheckFiles(); errors.Is(lost, ErrDataLost) {
		return lost
	}
	return err
}
