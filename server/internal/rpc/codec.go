package rpc

import (
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // clients may compress their requests
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
)

// encodedMessage is a message that has its wire format already. The buffers are shared and are not written to.
type encodedMessage interface {
	encoded() mem.BufferSlice
}

// sharingCodec sends encoded messages as they are, and leaves all others to gRPC's protobuf codec.
type sharingCodec struct{ encoding.CodecV2 }

// Codec returns the codec that the server of the client API must be given with grpc.ForceServerCodecV2: the watch
// service sends events that were encoded once for all watchers.
func Codec() encoding.CodecV2 { return sharingCodec{encoding.GetCodecV2(proto.Name)} }

// Marshal implements encoding.CodecV2.
func (c sharingCodec) Marshal(v any) (mem.BufferSlice, error) {
	if m, ok := v.(encodedMessage); ok {
		return m.encoded(), nil
	}
	return c.CodecV2.Marshal(v)
}
