package store

import (
	"slices"
	"time"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// A cursor has the times of burialsMax burials. Those between the first and the last are at least burialStep apart, so they
// cover attempt.StallAfter even if another partition has had a success after the first.
const (
	burialStep = time.Minute
	burialsMax = int(attempt.StallAfter/burialStep) + 3
)

// Burials is a sample of the burials in one partition since its last success. Times are Unix milliseconds.
type Burials struct {
	Published int64   `json:"published"` // of the first message
	At        []int64 `json:"at"`        // in order
}

// With returns the sample with one more burial. It does not change b.
func (b Burials) With(published, now int64) Burials {
	n := len(b.At)
	if n == 0 {
		return Burials{Published: published, At: []int64{now}}
	}
	at := slices.Clone(b.At)
	if n > 1 && at[n-1]-at[n-2] < burialStep.Milliseconds() {
		at = at[:n-1]
	}
	at = append(at, now)
	if len(at) > burialsMax {
		at = slices.Delete(at, 1, 2)
	}
	return Burials{Published: b.Published, At: at}
}

// Burials returns a group's burials since its last success in any partition.
func (p *Progress) Burials() attempt.Burials {
	succeeded := p.Succeeded().UnixMilli()
	var pending, buried []int64
	for _, c := range p.Cursors {
		for i, at := range c.Buried.At {
			if at <= succeeded {
				continue
			}
			buried = append(buried, at)
			if i == 0 {
				pending = append(pending, c.Buried.Published)
			}
		}
	}
	if len(buried) == 0 {
		return attempt.Burials{}
	}
	return attempt.Burials{
		Since:   time.UnixMilli(slices.Min(append(pending, buried...))),
		Last:    time.UnixMilli(slices.Max(buried)),
		Several: len(buried) > 1,
	}
}
