// Package loglimit controls the records that the product logs, chiefly so that repeated records do not flood a log.
// A [Throttle] limits a single log statement. [Detach] keeps a slow handler from blocking its caller, [Essential] marks a
// record that commands always print, and [OverrunWarning] is a message that several packages log.
//
// A [Table] limits the warnings and errors of one client. Records are alike if they have the same message and
// subject; the subject is the attributes that their logger got from With, such as the name of a queue.
//
//	first record ─► logged at once
//	further ones ─► counted; each minute the last one is logged, with the count as "times"
//	a minute without any ─► the recovery is logged, if the record is a [Failure]
//
// Invariants:
//
//  1. Alike records write at most one line in a minute, apart from their recovery and from Close.
//  2. A message has at most [SubjectsMax] subjects; the records of further ones are all alike. Messages are constants, so
//     lines and memory are bounded whatever the names and errors are.
//  3. No goroutine runs between two lines, and no handler is called with a lock held.
package loglimit

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Period is the least time between two lines of alike records.
	Period = time.Minute
	// SubjectsMax limits the subjects that are told apart for one message.
	SubjectsMax = 100
	// patience is how long a failure that does not recur waits for a success.
	patience = 24 * time.Hour
	// otherSubjects stands for the subjects beyond SubjectsMax.
	otherSubjects = "\x00others"
)

// Failure is a warning whose end is logged too.
type Failure struct {
	// Message and Recovery are constants.
	Message, Recovery string
	// NeedsSuccess means that the recovery also needs a call of [Succeed] after the last failure. Otherwise a Period
	// without failures is enough, as for an operation that is retried within seconds.
	NeedsSuccess bool
	// Essential marks the failure, but not its recovery, as [Essential].
	Essential bool
}

// Table has the recent records of one client. The zero value is empty. It is safe for concurrent use.
type Table struct {
	awaiting atomic.Int32   // series whose failure needs a success; spares Succeed the lock
	writing  sync.WaitGroup // timers that are writing

	mu       sync.Mutex // protects what follows, and the series
	messages map[string]map[string]*series
	closed   bool
}

// series is the alike records since the first one.
type series struct {
	failure Failure // only Message is set if there is no recovery
	subject string
	timer   *time.Timer // nil if the table was closed

	last      line
	logged    time.Time // when its last line was
	pending   int64     // records since then
	count     int64     // the sum of their attributes "count"
	total     int64
	succeeded bool // since the last record
}

// line is a record and its destination.
type line struct {
	to        slog.Handler
	record    slog.Record
	essential bool
}

func write(lines []line) {
	for _, l := range lines {
		ctx := recordContext(l.essential)
		if l.to.Enabled(ctx, l.record.Level) {
			_ = l.to.Handle(ctx, l.record) // as slog.Logger does
		}
	}
}

// add counts a record, and reports whether it is to be logged now.
func (t *Table) add(f Failure, subject string, l line) (now bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.find(f, subject)
	s.last = l
	s.last.record = l.record.Clone()
	s.total++
	s.succeeded = false
	if s.pending > 0 || s.total > 1 && time.Since(s.logged) < Period {
		s.pending++
		s.count += countOf(l.record)
		return false
	}
	s.logged = time.Now()
	if s.timer != nil {
		s.timer.Reset(Period)
	}
	return true
}

// find returns a series, which it begins if necessary. The caller holds mu.
func (t *Table) find(f Failure, subject string) *series {
	if t.messages == nil {
		t.messages = make(map[string]map[string]*series)
	}
	subjects := t.messages[f.Message]
	if subjects == nil {
		subjects = make(map[string]*series)
		t.messages[f.Message] = subjects
	}
	if subjects[subject] == nil && len(subjects) >= SubjectsMax {
		subject = otherSubjects
		f = Failure{Message: f.Message} // the recovery of one subject says nothing about the others
	}
	if s := subjects[subject]; s != nil {
		return s
	}
	s := &series{failure: f, subject: subject}
	subjects[subject] = s
	if f.NeedsSuccess {
		t.awaiting.Add(1)
	}
	if !t.closed {
		s.timer = time.AfterFunc(Period, func() { t.tick(s) })
	}
	return s
}

// succeed records a success.
func (t *Table) succeed(message, subject string) {
	if t.awaiting.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.messages[message][subject]; s != nil {
		s.succeeded = true
	}
}

// tick writes what is due at the end of a series' period.
func (t *Table) tick(s *series) {
	t.mu.Lock()
	if t.closed || t.messages[s.failure.Message][s.subject] != s {
		t.mu.Unlock()
		return
	}
	lines := t.advance(s)
	t.writing.Add(1)
	t.mu.Unlock()
	defer t.writing.Done()
	write(lines)
}

// advance begins the next period of a series or ends the series, and returns the lines to write. The caller holds mu.
func (t *Table) advance(s *series) []line {
	quiet := time.Since(s.logged)
	switch {
	case quiet < Period: // a line was written while the timer fired
		s.timer.Reset(Period - quiet)
	case s.pending > 0:
		s.timer.Reset(Period)
		return []line{s.takeSummary()}
	case !s.failure.NeedsSuccess || s.succeeded:
		t.remove(s)
		return s.recovery()
	case quiet < patience:
		s.timer.Reset(Period)
	default:
		t.remove(s)
	}
	return nil
}

// remove ends a series. The caller holds mu.
func (t *Table) remove(s *series) {
	delete(t.messages[s.failure.Message], s.subject)
	if s.failure.NeedsSuccess {
		t.awaiting.Add(-1)
	}
}

// Close writes the counts that are not logged yet, and stops the timers. Of later records only the first is logged.
func (t *Table) Close() {
	var lines []line
	t.mu.Lock()
	t.closed = true
	for _, subjects := range t.messages {
		for _, s := range subjects {
			if s.timer != nil {
				s.timer.Stop()
			}
			if s.pending > 0 {
				lines = append(lines, s.takeSummary())
			}
			if s.succeeded {
				lines = append(lines, s.recovery()...)
			}
			t.remove(s)
		}
	}
	t.mu.Unlock()
	t.writing.Wait()
	write(lines)
}

// takeSummary returns the line that stands for the pending records, and forgets those.
func (s *series) takeSummary() line {
	last := s.last.record
	summary := slog.NewRecord(time.Now(), last.Level, last.Message, last.PC)
	last.Attrs(func(a slog.Attr) bool {
		if isCount(a) {
			a.Value = slog.Int64Value(s.count)
		}
		summary.AddAttrs(a)
		return true
	})
	summary.AddAttrs(slog.Int64("times", s.pending))
	if s.subject == otherSubjects {
		summary.AddAttrs(slog.Bool("includes_other_names", true))
	}
	s.logged = time.Now()
	s.pending = 0
	s.count = 0
	return line{to: s.last.to, record: summary, essential: s.last.essential}
}

// recovery returns the line that ends the series, if it has one. It is a warning, so that it is seen where the failure was.
func (s *series) recovery() []line {
	if s.failure.Recovery == "" {
		return nil
	}
	r := slog.NewRecord(time.Now(), slog.LevelWarn, s.failure.Recovery, 0)
	r.AddAttrs(slog.String("after", s.failure.Message), slog.Int64("total", s.total))
	return []line{{to: s.last.to, record: r}}
}

func isCount(a slog.Attr) bool { return a.Key == "count" && a.Value.Kind() == slog.KindInt64 }

// countOf returns the attribute "count" of a record, or zero.
func countOf(r slog.Record) (n int64) {
	r.Attrs(func(a slog.Attr) bool {
		if isCount(a) {
			n = a.Value.Int64()
		}
		return true
	})
	return n
}
