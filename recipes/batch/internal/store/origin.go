package store

import (
	"context"
	"encoding/json"
	"strconv"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/internal/layout"
)

// Origin is the handler that has created a batch. It is zero for any other creator. It has a key of its own, because a
// release that does not know a field of the header drops that field when it seals or ends the batch.
type Origin struct {
	// By is the handler's job or message, as package origin names it.
	By string `json:"by"`
	// Follows is set if the handler was a follow-up.
	Follows Run `json:"follows,omitzero"`
}

// Run names one of the batches that have had an ID.
type Run struct {
	// Batch is the prefix of the batch's jobs, with its namespace. It is quoted, because JSON would change invalid UTF-8.
	Batch string `json:"batch"`
	Token string `json:"token"`
}

// RunOf returns the run of a batch.
func (s *Store) RunOf(b Batch) Run {
	return Run{Batch: strconv.QuoteToASCII(s.client.Prefix() + s.jobsOf(b.Ref())), Token: b.Token}
}

func (s *Store) originKey(ref Ref) string { return s.jobsOf(ref) + layout.BatchOrigin }

// Origin returns the origin of a batch, or client.ErrConflict if its header has changed.
func (s *Store) Origin(ctx context.Context, b Batch) (Origin, error) {
	res, err := s.ifUnchanged(ctx, b, client.OpGet(s.originKey(b.Ref())))
	if err != nil {
		return Origin{}, err
	}
	kv := found(res.Results[0])
	if kv.Key == "" {
		return Origin{}, nil
	}
	var o Origin
	if err := json.Unmarshal(kv.Value, &o); err != nil {
		return Origin{}, undecodable(kv.Key, err)
	}
	return o, nil
}
