package rows

import (
	"encoding/json"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/internal/layout"
	"github.com/latchkey-go/latchkey/tests/sweep"
)

// keepBriefly edits the header of the open batch. WithKeep has a minimum of seconds, which would be real time on etcd.
func (t batchTrial) keepBriefly() {
	kv, err := t.Other.GetOne(t.Ctx, setPrefix+layout.BatchOpen+batchID)
	require.NoError(t, err)
	var header map[string]json.RawMessage
	require.NoError(t, json.Unmarshal(kv.Value, &header))
	header["keep"] = json.RawMessage("1")
	value, err := json.Marshal(header)
	require.NoError(t, err)
	require.NoError(t, errorOf(t.Other.Put(t.Ctx, kv.Key, value)))
}

// afterExpiry gives a producer's row an ID whose last batch has expired. That batch had jobs with the same keys.
func afterExpiry(produce func(batchTrial, *sweep.Op)) func(batchTrial, *sweep.Op) {
	return func(t batchTrial, op *sweep.Op) {
		t.startFailing()
		t.keepBriefly()
		t.endAndFollow()
		time.Sleep(time.Millisecond)
		produce(t, op)
	}
}
