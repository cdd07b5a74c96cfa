package group

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/latchkey-go/latchkey/client"
	"github.com/latchkey-go/latchkey/recipes/pubsub/internal/store"
)

// storeLetter writes the dead letter of a message together with a cursor. Releases before 0.4.0 could give messages in
// two partitions the same offset. The letter that comes second then has its record's tag in its key.
func (c *consumer) storeLetter(l Letter, m *store.Message, cursor []byte) error {
	value, _ := json.Marshal(l) // no field can fail to encode
	key := c.member.keys.DeadLetter(l.Offset)
	refusal := c.slot.PutIf(c.writing, []client.Compare{client.Missing(key)}, cursor, client.OpPut(key, value))
	if !errors.Is(refusal, store.ErrMoved) {
		return refusal
	}
	var found []client.KV
	err := c.member.topic.Persist(c.writing, func() error {
		res, err := c.member.topic.Commit(c.writing, client.OpGet(key))
		if err == nil {
			found = res.Results[0].Get.KVs
		}
		return err
	})
	if err != nil {
		return err
	}
	if len(found) > 0 && !isLetterOf(found[0], m) {
		key = fmt.Sprintf("%s-%08x", key, m.Record.Tag)
	}
	return c.slot.Put(c.writing, cursor, client.OpPut(key, value))
}

// isLetterOf reports whether a dead letter is an earlier one of the same message, which a group has read again.
func isLetterOf(kv client.KV, m *store.Message) bool {
	l, other := ParseLetter(kv.Value)
	samePartition := l.Partition == m.Partition || l.Partition == 0 // letters of releases before 0.3.0 have none
	return samePartition && other.Key == m.Key && bytes.Equal(other.Payload, m.Payload)
}
