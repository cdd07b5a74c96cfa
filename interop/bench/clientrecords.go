package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"time"
)

// stallTimeout is the longest wait for a record. It includes the start of the clients.
const stallTimeout = 2 * time.Minute

// record is a script's report of one operation: a job from the call of enqueue to the start of its handler, a bulk call,
// or a lock from the call to the end of its release. The times are those of the machine's monotonic clock.
type record struct {
	id           int
	began, ended time.Duration
}

// recordPipe carries the records of all scripts of a run. A line is "ID BEGAN ENDED", in microseconds.
type recordPipe struct {
	reader, writer *os.File
	lines          *bufio.Reader
}

func newRecordPipe() (*recordPipe, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	return &recordPipe{reader: reader, writer: writer, lines: bufio.NewReader(reader)}, nil
}

// collect returns the records of count operations, whose ids start at first. It fails unless it receives each exactly once.
// If ctx ends meanwhile, it closes the pipe.
func (p *recordPipe) collect(ctx context.Context, first, count int) ([]record, error) {
	stop := context.AfterFunc(ctx, p.close)
	defer stop()
	records := make([]record, 0, count)
	seen := make([]bool, count)
	for len(records) < count {
		r, err := p.next()
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		switch {
		case err != nil:
			return nil, fmt.Errorf("only %d of %d operations ran: %w", len(records), count, err)
		case r.id < 0 || r.id >= first+count:
			return nil, fmt.Errorf("operation %d ran, but was not requested", r.id)
		case r.id < first || seen[r.id-first]:
			return nil, fmt.Errorf("operation %d ran twice", r.id)
		}
		seen[r.id-first] = true
		records = append(records, r)
	}
	return records, nil
}

func (p *recordPipe) next() (record, error) {
	if err := p.reader.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return record{}, err
	}
	line, err := p.lines.ReadString('\n')
	if err != nil {
		return record{}, err
	}
	var r record
	if _, err := fmt.Sscan(line, &r.id, &r.began, &r.ended); err != nil {
		return record{}, fmt.Errorf("record %q: %w", line, err)
	}
	r.began *= time.Microsecond
	r.ended *= time.Microsecond
	return r, nil
}

// close may be called more than once.
func (p *recordPipe) close() {
	_ = p.reader.Close()
	_ = p.writer.Close()
}

// summarize returns the time from the first beginning to the last end, and the median duration.
func summarize(records []record) (elapsed, p50 time.Duration) {
	began := records[0].began
	ended := records[0].ended
	var durations []float64
	for _, r := range records {
		began = min(began, r.began)
		ended = max(ended, r.ended)
		durations = append(durations, float64(r.ended-r.began))
	}
	return ended - began, time.Duration(median(durations))
}
