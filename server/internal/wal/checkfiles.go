package wal

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/latchkey-go/latchkey/server/internal/disk"
)

// filesInUse are the segments that the log holds. A segment has its name before it is held, and until it is released.
type filesInUse struct {
	first, last uint64
	open        disk.File // the last one
}

// CheckFiles returns an error that wraps disk.ErrGone if the next Open would not find a segment that the log holds, or
// would find another file in place of the one that is being written. Any other error says that this is not known.
// CheckFiles and Append do not wait for each other. It must not be called after Close.
func (l *Log) CheckFiles() error {
	files := l.filesInUse()
	names, err := l.config.FS.List(l.config.Dir)
	if disk.IsMissing(err) {
		return disk.Gone(l.config.Dir)
	}
	if err != nil {
		return err
	}
	for number := files.first; number < files.last; number++ {
		_, found := slices.BinarySearch(names, segmentName(number))
		if !found && number >= l.filesInUse().first { // it may have been released meanwhile
			return disk.Gone(l.config.path(segmentName(number)))
		}
	}
	err = files.open.CheckName(l.config.path(segmentName(files.last)))
	if errors.Is(err, fs.ErrClosed) || l.filesInUse().last != files.last { // the log has moved on to the next segment
		return nil
	}
	return err
}

func (l *Log) filesInUse() filesInUse {
	l.statsMu.Lock()
	defer l.statsMu.Unlock()
	return l.inUse
}
