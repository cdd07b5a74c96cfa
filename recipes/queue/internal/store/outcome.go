package store

import (
	"encoding/json"
	"time"

	"github.com/latchkey-go/latchkey/internal/traceback"
)

// OutcomeErrorMax limits the bytes of the error in an Outcome.
const OutcomeErrorMax = 4 << 10

// Outcome is the value of a job's result key. Its format is that of queue.Result.
type Outcome struct {
	Value json.RawMessage `json:"value,omitempty"`
	// Dead is also set for an expired job, so an outcome without Dead is a success.
	Dead    bool      `json:"dead,omitempty"`
	Error   string    `json:"error,omitempty"`
	Expired bool      `json:"expired,omitempty"`
	Ended   time.Time `json:"ended"`
	// Job is set for a success. It is the job's page of the record, without payload, headers and result. For a tenant's
	// expired job, it is a page with only the tenant.
	Job []byte `json:"job,omitempty"`
}

// Encode returns the key's value.
func (o Outcome) Encode() []byte {
	o.Error = traceback.Cut(o.Error, OutcomeErrorMax)
	encoded, _ := json.Marshal(o) // cannot fail: the value is valid JSON
	return encoded
}
