package web

import (
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Base64, the document and its compact copy take four times the document's size. A growing buffer would take five more.
func TestLargeResponseIsEncodedWithoutGrowingItsBuffer(t *testing.T) {
	response := &pb.RangeResponse{}
	value := make([]byte, 48<<10)
	for range 100 {
		response.Kvs = append(response.Kvs, &mvccpb.KeyValue{Key: []byte("key"), Value: value})
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	document, err := newMarshaler().Marshal(response)
	runtime.ReadMemStats(&after)
	require.NoError(t, err)
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(7*len(document)))
}
