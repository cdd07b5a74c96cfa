package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/latchkey-go/latchkey/recipes/internal/sequence"
)

func TestUIDOfARecordNeverChanges(t *testing.T) {
	record := EncodeRecord([]*Message{{Offset: Offset{Index: 2}}}, 1700000000000)
	messages, err := ParseRecord(sequence.Entry{ID: sequence.ID{Seed: 57, Tag: 99, Count: 5}, Revision: 58, Value: record})
	require.NoError(t, err)
	require.Equal(t, "3ad6e99469a57244a1b2081e9ce1a930", messages[0].UID.String())
}
