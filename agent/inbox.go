package agent

import (
	"bytes"
	"context"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"sync"

	"github.com/coder/websocket"
)

// orderBytesMax has room for a body whose every byte is escaped.
const orderBytesMax = 8 << 20

// errProtocol is the end of a stream whose caller does not keep to docs/internals/stream.md.
var errProtocol = errors.New("invalid message")

// pieceBuffers has empty buffers for pieces. Growing one for each large order would allocate four times its size, and an
// idle stream should keep none.
var pieceBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// inbox reads the orders of a stream. It is owned by the stream's reader.
type inbox struct {
	conn     *websocket.Conn
	text     bytes.Buffer
	pieces   *bytes.Buffer // nil without any
	received int64         // the bytes of all messages
}

// read returns the orders of the next message. A piece has none.
func (in *inbox) read(ctx context.Context) ([]*order, error) {
	kind, message, err := in.conn.Reader(ctx)
	if err != nil {
		return nil, err
	}
	in.text.Reset()
	n, err := in.text.ReadFrom(message)
	if err != nil {
		return nil, err
	}
	in.received += n
	if kind == websocket.MessageBinary {
		in.addPiece(in.text.Bytes())
		return nil, nil
	}
	var orders []*order
	if err := jsonv2.Unmarshal(in.text.Bytes(), &orders, orderOptions); err != nil {
		return nil, fmt.Errorf("%w: %w", errProtocol, err)
	}
	for _, o := range orders {
		if o == nil {
			return nil, fmt.Errorf("%w: an order is null", errProtocol)
		}
		if o.Size != 0 {
			o.invalid = in.complete(o)
		}
	}
	return orders, nil
}

// addPiece keeps the last orderBytesMax bytes.
func (in *inbox) addPiece(piece []byte) {
	if in.pieces == nil {
		in.pieces = pieceBuffers.Get().(*bytes.Buffer)
	}
	in.pieces.Write(piece)
	in.pieces.Next(max(0, in.pieces.Len()-orderBytesMax))
}

// forgetPieces gives their buffer back. No order refers to it, because decoding copies.
func (in *inbox) forgetPieces() {
	in.pieces.Reset()
	pieceBuffers.Put(in.pieces)
	in.pieces = nil
}

// complete adds the fields that were sent ahead in pieces.
func (in *inbox) complete(o *order) error {
	var pieces []byte
	if in.pieces != nil {
		pieces = in.pieces.Bytes()
		defer in.forgetPieces()
	}
	switch {
	case o.Size > orderBytesMax:
		return errTooLarge.errorf("the order has %d bytes; the limit is %d, and that of its body is %d", o.Size, orderBytesMax, bodyBytesMax)
	case o.Size < 0 || o.Size > len(pieces):
		return errInvalid.errorf("the order has the size %d, but its pieces have %d bytes", o.Size, len(pieces))
	}
	if err := jsonv2.Unmarshal(pieces[len(pieces)-o.Size:], o, orderOptions); err != nil {
		return errInvalid.errorf("the pieces of the order: %w", err)
	}
	return nil
}
