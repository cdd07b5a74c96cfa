package rpc

import (
	"context"

	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // clients may compress their requests
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-go/latchkey/internal/grpcbuf"
)

// encodedMessage is a message that has its wire format already. The buffers are shared and are not written to.
type encodedMessage interface {
	encoded() mem.BufferSlice
	parts() messageParts
}

// messageParts says what memory a message takes.
type messageParts struct {
	private int64    // bytes that no earlier message has
	shared  [][]byte // encoded events, which other streams may refer to as well
	// followed says that the sender sends another message with the same events next, without waiting for anything.
	followed bool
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

// codec is the protobuf codec, with encodedMessage, incoming and outgoing.
type codec struct{ grpcbuf.Codec }

// Codec returns the codec that the server of the client API must be given with grpc.ForceServerCodecV2.
func Codec() encoding.CodecV2 { return codec{} }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch m := v.(type) {
	case encodedMessage:
		return m.encoded(), nil
	case *outgoing:
		buffers := make(mem.BufferSlice, 0, max(len(m.encoded), 1)+1)
		if buffers = append(buffers, m.encoded...); m.Message != nil {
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
	if m.err = m.admit.admitRequest(int64(b.Len()), structBytes(m.Message, b.ReadOnlyData())); m.err != nil {
		return nil
	}
	return proto.Unmarshal(b.ReadOnlyData(), m.Message)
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
