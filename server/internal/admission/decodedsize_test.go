package admission

import (
	"bytes"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-go/latchkey/api/latchkey/v1"
)

func field(number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // what earlier tests have left in a sync.Pool survives one collection
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestStructBytesCoversWhatIsDecoded(t *testing.T) {
	const n = 50_000
	for name, c := range map[string]struct {
		into    proto.Message
		encoded []byte
	}{
		"compares":        {new(pb.TxnRequest), bytes.Repeat(field(1, nil), n)},
		"ranges":          {new(pb.TxnRequest), bytes.Repeat(field(2, field(1, nil)), n)},
		"nested":          {new(pb.TxnRequest), field(3, field(4, bytes.Repeat(field(2, field(4, nil)), n)))},
		"pipe requests":   {new(latchkeyv1.Requests), bytes.Repeat(field(1, nil), n)},
		"packed ids":      {new(latchkeyv1.Requests), field(2, make([]byte, 10*n))},
		"filters":         {new(pb.WatchRequest), field(1, field(5, make([]byte, 10*n)))},
		"list of strings": {new(pb.MemberAddRequest), bytes.Repeat(field(1, nil), n)},
	} {
		counted, before := structBytes(c.into, c.encoded)+int64(len(c.encoded)), liveHeap()
		require.NoError(t, proto.Unmarshal(c.encoded, c.into))
		took := liveHeap() - before
		assert.LessOrEqual(t, took, counted, name)
		assert.Greater(t, took, counted/8, name)
		runtime.KeepAlive(c.into)
	}
}
