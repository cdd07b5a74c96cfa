package watch

import (
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/latchkey-go/latchkey/server/internal/pbwire"
	"github.com/latchkey-go/latchkey/server/internal/state"
)

// Field numbers of etcd's messages WatchResponse and Event.
const (
	fieldEvents = 11

	fieldEventType = 1
	fieldEventKV   = 2
	fieldEventPrev = 3
)

// encodeEvent returns an event as the field "events" of a WatchResponse, tag and length included. Responses are
// concatenations of fields, so these bytes go into any response for the event as they are. prev may be nil.
func encodeEvent(v, prev *state.Version) []byte {
	kvBytes, prevBytes := v.KeyValueSize(), 0
	size := 1 + protowire.SizeBytes(kvBytes)
	if v.Deleted() {
		size += 2
	}
	if prev != nil {
		prevBytes = prev.KeyValueSize()
		size += 1 + protowire.SizeBytes(prevBytes)
	}

	b := pbwire.Length(make([]byte, 0, 1+protowire.SizeBytes(size)), fieldEvents, size)
	if v.Deleted() {
		b = pbwire.Varint(b, fieldEventType, uint64(mvccpb.Event_DELETE))
	}
	b = v.AppendKeyValue(pbwire.Length(b, fieldEventKV, kvBytes))
	if prev != nil {
		b = prev.AppendKeyValue(pbwire.Length(b, fieldEventPrev, prevBytes))
	}
	return b
}

func versionOf(kv *mvccpb.KeyValue) *state.Version {
	if kv == nil {
		return nil
	}
	return state.NewVersion(state.Fields{Key: string(kv.Key), Value: kv.Value, Create: kv.CreateRevision, Mod: kv.ModRevision, Count: kv.Version, Lease: kv.Lease})
}
