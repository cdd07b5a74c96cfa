package console

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/latchkey-go/latchkey/recipes/batch"
)

// barPartMin is the least width of a part of a progress bar, in percent. It keeps one job among thousands visible.
const barPartMin = 2

// batchView is a batch as its row and its page show it.
type batchView struct{ batch.Status }

// Label is the ID for a link or a heading. Quotes show the spaces at its ends, which a browser would drop.
func (b batchView) Label() string {
	if strings.TrimSpace(b.ID) != b.ID {
		return strconv.Quote(shorten(b.ID))
	}
	return shorten(b.ID)
}

// Identity tells the batch from others with its ID. A retry does not change it.
func (b batchView) Identity() int64 { return b.Started.UnixNano() }

// Open reports whether the batch has not ended.
func (b batchView) Open() bool { return b.Ended.IsZero() }

// Undecided reports whether the batch is open, and its jobs still decide whether it succeeds.
func (b batchView) Undecided() bool { return b.Open() && !b.Canceled && !b.Abandoned }

// Finished is the number of jobs whose outcome is recorded.
func (b batchView) Finished() int { return b.Succeeded + b.Failed }

// Total is the number of jobs so far.
func (b batchView) Total() int { return b.Finished() + b.Pending }

// Took writes the time from the start to the end.
func (b batchView) Took() string { return span(b.Ended.Sub(b.Started)) }

// batchState is a badge with its explanation.
type batchState struct{ Name, Class, Meaning string }

// State names what the batch waits for, or how it has ended.
func (b batchView) State() batchState {
	switch {
	case b.Canceled && b.Open():
		return batchState{"canceling", "warn", "It was canceled, and ends with the next sweep."}
	case b.Canceled:
		return batchState{"canceled", "warn", "It was canceled."}
	case b.Abandoned && b.Open():
		return batchState{"abandoning", "bad", "It was not sealed in time, and fails after its last job."}
	case b.Abandoned:
		return batchState{"abandoned", "bad", "It was not sealed in time, so jobs may be missing."}
	case !b.Sealed:
		return batchState{"unsealed", "warn", "Its producer is still adding jobs, or has stopped and must call Create or Start again."}
	case b.Open():
		return batchState{"running", "", "It is sealed, and ends after its last job."}
	case b.Err() != nil:
		return batchState{"failed", "bad", "Not all of its jobs have succeeded."}
	}
	return batchState{"succeeded", "good", "All of its jobs have succeeded."}
}

// progressBar has the widths of the parts of a bar, in percent. The rest is pending.
type progressBar struct {
	Succeeded, Failed float64
	Percent           int    // of the jobs that have finished, rounded down
	Text              string // what the bar shows, for those who cannot see it
}

// Bar returns the batch's progress bar.
func (b batchView) Bar() progressBar {
	bar := progressBar{Text: fmt.Sprintf("%s succeeded, %s failed, %s pending", count(b.Succeeded), count(b.Failed), count(b.Pending))}
	if b.Total() == 0 {
		if b.Err() == nil {
			bar.Succeeded = 100
			bar.Percent = 100
		}
		return bar
	}
	width := func(jobs int) float64 {
		if jobs == 0 {
			return 0
		}
		return max(100*float64(jobs)/float64(b.Total()), barPartMin)
	}
	scale := 100 / (width(b.Succeeded) + width(b.Failed) + width(b.Pending))
	bar.Succeeded = scale * width(b.Succeeded)
	bar.Failed = scale * width(b.Failed)
	bar.Percent = 100 * b.Finished() / b.Total()
	return bar
}
