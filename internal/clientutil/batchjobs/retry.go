package batchjobs

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/latchkey-go/latchkey/internal/layout"
)

// OpenWithoutRetry reports whether a batch is open and was started without AllowRetry. A batch's Status shows that only
// after its end. It takes one request.
func (r Reader) OpenWithoutRetry(ctx context.Context, set, id string) (bool, error) {
	res, err := r.Client.Get(ctx, layout.BatchPrefix(r.Join(set))+layout.BatchOpen+r.Join(id))
	if err != nil || len(res.KVs) == 0 {
		return false, err
	}
	var header struct {
		Retryable bool `json:"retryable"`
	}
	if err := json.Unmarshal(res.KVs[0].Value, &header); err != nil {
		return false, fmt.Errorf("decode key %q: %w", res.KVs[0].Key, err)
	}
	return !header.Retryable, nil
}

// RetryFacts are what can rule out every retry of a batch. A caller leaves zero what it has not read.
type RetryFacts struct {
	Canceled, Abandoned bool
	WithoutAllowRetry   bool
	// Lost is a failed job of an ended batch that has no dead letter.
	Lost *LostJob
}

// LostJob is a failed job that cannot run again.
type LostJob struct {
	Queue, Key string
	Reason     string // a batch.Reason
}

// WhyNoRetry returns why no retry can make the batch succeed, or "".
func (f RetryFacts) WhyNoRetry() string {
	switch {
	case f.Canceled:
		return "it was canceled"
	case f.Abandoned:
		return "it was abandoned"
	case f.WithoutAllowRetry:
		return "it was started without AllowRetry"
	case f.Lost != nil:
		return fmt.Sprintf("its job %.64q of queue %q %s", f.Lost.Key, f.Lost.Queue, f.Lost.fate())
	}
	return ""
}

func (j LostJob) fate() string {
	switch j.Reason {
	case "expired":
		return "has expired"
	case "removed":
		return "was removed"
	}
	return "has no dead letter any more"
}
