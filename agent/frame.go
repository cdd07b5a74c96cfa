package agent

import (
	"bytes"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"

	"github.com/latchkey-go/latchkey/recipes/fence"
)

// order is a frame from the caller of a stream. docs/internals/stream.md describes the fields.
type order struct {
	N    int64  `json:"n"`
	Do   string `json:"do"`
	Size int    `json:"size"`
	Name string `json:"name"`
	input

	Handler   *bool  `json:"handler"`
	Position  string `json:"position"`
	Traceback string `json:"traceback"`
	Bytes     int64  `json:"bytes"`

	Concurrency int `json:"concurrency"`
	Slots       int `json:"slots"`

	Caller string  `json:"caller"`
	Number uint64  `json:"number"`
	Jobs   []input `json:"jobs"`

	// invalid is why the order's pieces are refused.
	invalid error
}

// input is the query and the body of an HTTP route.
type input struct {
	Query string `json:"query"`
	// Key is the Idempotency-Key of an order, or the key of one of the jobs that it adds to a batch.
	Key   *string        `json:"key"`
	Value jsontext.Value `json:"value"`
	payload
}

func (in *input) body() ([]byte, error) {
	body := in.Base64
	switch {
	case in.Value != nil:
		body = in.Value
	case in.Data != nil:
		body = []byte(*in.Data)
	}
	if len(body) > bodyBytesMax {
		return nil, errTooLarge.errorf("the body has %d bytes; the limit is %d", len(body), bodyBytesMax)
	}
	return body, nil
}

// orderOptions accept whatever JSON a user's value is.
var orderOptions = jsonv2.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))

// The events of notices, apart from eventHeld and eventLost.
const (
	eventPong     = "pong"
	eventPromise  = "promise"
	eventAck      = "ack"
	eventAlive    = "alive"
	eventStopping = "stopping"
	eventPosition = "position"
	eventMessage  = "message"
	eventGap      = "gap"
	eventRunning  = "running"
	eventDone     = "done"
)

// notice is a frame to the caller of a stream, without its bulk.
type notice struct {
	N        int64       `json:"n,omitzero"`
	Event    string      `json:"event"`
	Valid    int64       `json:"valid,omitzero"`
	Ends     int64       `json:"ends,omitzero"`
	Bytes    int64       `json:"bytes,omitzero"`
	Work     int64       `json:"work,omitzero"`
	Receipt  string      `json:"receipt,omitzero"`
	Token    fence.Token `json:"token,omitzero"`
	Position string      `json:"position,omitzero"`
	Cause    string      `json:"cause,omitzero"`
	Canceled bool        `json:"canceled,omitzero"`
	Broken   bool        `json:"broken,omitzero"`
	Status   int         `json:"status,omitzero"`
}

// bulk is the fields of a notice that can be large, as a JSON object. A notice that has none has nil.
type bulk []byte

// bulkField returns an object with one field, whose value is JSON.
func bulkField(name string, value []byte) bulk {
	if len(value) == 0 {
		return nil
	}
	b := make(bulk, 0, len(name)+len(value)+len(`{"":}`))
	b = append(b, `{"`...)
	b = append(b, name...)
	b = append(b, `":`...)
	b = append(b, bytes.TrimSpace(value)...)
	return append(b, '}')
}

// writeNotice appends one object with the fields of n and b.
func writeNotice(out *bytes.Buffer, n *notice, b bulk) {
	_ = jsonv2.MarshalWrite(out, n, orderOptions) // a notice always encodes
	if b != nil {
		out.Truncate(out.Len() - len("}"))
		out.WriteByte(',')
		out.Write(b[len("{"):])
	}
}
