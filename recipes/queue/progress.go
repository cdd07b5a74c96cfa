package queue

import (
	"context"
	"fmt"

	"github.com/latchkey-go/latchkey/internal/userjson"
)

const progressBytesMax = 4 << 10

// SetProgress sets the value, encoded as JSON, that [Queue.Get], [Queue.Watch] and later attempts see. It sends no
// request, and is safe for concurrent use. A value above 4 KiB, or with more than 500 levels of nesting, returns
// [ErrTooLarge].
//
// The worker stores the last value once a second, and when an attempt ends without a success. Above 90 % of a quota it
// stores none, and logs that. The value is deleted when the job succeeds or is removed, or else seven days after its last
// change.
func (j *RawJob) SetProgress(v any) error {
	if j == nil {
		j = &RawJob{}
	}
	value, err := encodeWithin("the progress", v, progressBytesMax)
	if err != nil {
		return fmt.Errorf("progress of job %s: %w", j.ID, err)
	}
	j.state().SetProgress(value)
	return nil
}

// Progress decodes the job's last progress into v, also that of an earlier attempt. It leaves v unchanged if there is none.
// After a crash or near a quota, the value can be older than the last one that was set. It is a request.
func (j *RawJob) Progress(ctx context.Context, v any) error {
	if j == nil {
		j = &RawJob{}
	}
	value, err := j.state().Progress(ctx)
	if err == nil && value != nil {
		err = userjson.Unmarshal(value, v)
	}
	if err != nil {
		return fmt.Errorf("progress of job %s: %w", j.ID, err)
	}
	return nil
}
