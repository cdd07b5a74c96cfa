package admission

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // clients may compress their requests
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/grpcbuf"
)

// Encoded is a stream's message that has its wire format already. A handler passes a pointer to it to SendMsg.
type Encoded struct {
	// Buffers may be shared with other messages, and are not written to.
	Buffers mem.BufferSlice
	// PrivateBytes is the memory that neither an earlier message nor Shared has.
	PrivateBytes int64
	// Shared are encoded events, which other streams may refer to as well.
	Shared [][]byte
	// Followed says that the sender sends another message with the same events next, without waiting for anything.
	Followed bool
}

// incoming is a message that is decoded only once its memory is granted. To a stats handler it is the message.
type incoming struct {
	proto.Message
	admit admitter
	err   error // of admit. gRPC would report an error of the codec as Internal
}

// admitter grants the memory of a message, or refuses it.
type admitter interface {
	admitRequest(encodedBytes, structBytes int64) error
}

// codec is the protobuf codec, with Encoded, incoming and outgoing.
type codec struct{ grpcbuf.Codec }

// Codec returns the codec that the server of the client API must be given with grpc.ForceServerCodecV2.
func Codec() encoding.CodecV2 { return codec{} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case *Encoded:
		return m.Buffers, nil
	case *outgoing:
		buffers := make(mem.BufferSlice, 0, max(len(m.encoded), 1)+1)
		buffers = append(buffers, m.encoded...)
		if m.Message != nil {
			b, err := grpcbuf.Marshal(m.Message, m.size)
			if err != nil {
				m.receipt.release()
				return nil, err
			}
			buffers = append(buffers, b)
		}
		return append(buffers, mem.NewBuffer(&endMark, m.receipt)), nil
	}
	return c.Codec.Marshal(v)
}

// Unmarshal implements encoding.CodecV2.
func (c codec) Unmarshal(data mem.BufferSlice, v any) error {
	m, ok := v.(*incoming)
	if !ok {
		return c.Codec.Unmarshal(data, v)
	}
	b := data.MaterializeToBuffer(grpcbuf.Pool)
	defer b.Free()
	m.err = m.admit.admitRequest(int64(b.Len()), structBytes(m.Message, b.ReadOnlyData()))
	if m.err != nil {
		return nil
	}
	return proto.Unmarshal(b.ReadOnlyData(), m.Message)
}

// compressorNames are undocumented methods of gRPC's transport stream.
type compressorNames interface {
	RecvCompress() string
	SendCompress() string
}

// sendUncompressed keeps gRPC from compressing the responses to a compressed request. It would not tell when it has written
// them.
func sendUncompressed(ctx context.Context) {
	if s, ok := grpc.ServerTransportStreamFromContext(ctx).(compressorNames); ok && s.SendCompress() == "" {
		return // naming no compressor would add a header to every response
	}
	_ = grpc.SetSendCompressor(ctx, encoding.Identity) // it fails for a call without a gRPC stream
}

// PlainStats returns a handler that shows h the messages themselves, without the wrappers of this package.
func PlainStats(h stats.Handler) stats.Handler { return plainStats{h} }

type plainStats struct{ stats.Handler }

func (h plainStats) HandleRPC(ctx context.Context, s stats.RPCStats) {
	switch event := s.(type) {
	case *stats.InPayload:
		if m, ok := event.Payload.(*incoming); ok {
			event.Payload = m.Message
		}
	case *stats.OutPayload:
		if m, ok := event.Payload.(*outgoing); ok && m.Message != nil {
			event.Payload = m.Message
		}
	}
	h.Handler.HandleRPC(ctx, s)
}
