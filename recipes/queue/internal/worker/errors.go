package worker

import (
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/recipes/internal/attempt"
)

// The causes of the end of a handler's context. Package queue exports and documents them.
var (
	ErrClaimLost = attempt.NewLost("job claim is lost")
	ErrCancelled = errors.New("job was cancelled")
	ErrTimeout   = errors.New("job timed out")
)

// ErrReturned is the error of a handler that gives its job back. Returning a job does not count as a failure, unless the
// attempt has already timed out.
var ErrReturned = errors.New("job was returned to the queue")

// ErrNotStarted is ErrReturned for a job on which no work has begun. Package queue exports and documents it.
var ErrNotStarted = fmt.Errorf("%w before its start", ErrReturned)

// errExpired is the error in the result of an expired job.
var errExpired = errors.New("job did not start within its TTL")

// errHangsHere is why a worker gives a job back without a call.
var errHangsHere = errors.New("an earlier call hangs in this worker, so the job waits for another one")
