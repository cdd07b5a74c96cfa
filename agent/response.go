package agent

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"net/http"
	"time"
	"unicode/utf8"
)

// writeTimeout ends the request of a caller that has stopped reading, once the connection's buffers are full.
const writeTimeout = 10 * time.Second

// response writes one response, either whole or as a stream. It is not safe for concurrent use.
type response struct {
	w         http.ResponseWriter
	control   *http.ResponseController
	streaming bool // the status has been sent
	sent      int  // the bytes of the stream
}

func newResponse(w http.ResponseWriter) *response {
	r := &response{w: w, control: http.NewResponseController(w)}
	_ = r.control.SetWriteDeadline(time.Time{}) // the server's WriteTimeout would end a long wait
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	return r
}

// write sends a whole response. It returns nil, because a caller that has gone cannot be told of a failure.
func (r *response) write(status int, contentType string, body []byte) error {
	_ = r.control.SetWriteDeadline(time.Now().Add(writeTimeout))
	if contentType != "" {
		r.w.Header().Set("Content-Type", contentType)
	}
	r.w.WriteHeader(status)
	_, _ = r.w.Write(body)
	return nil
}

// stream sends the next part of a response with the status 200.
func (r *response) stream(contentType string, part []byte) error {
	if !r.streaming {
		r.streaming = true
		r.w.Header().Set("Content-Type", contentType)
		r.w.Header().Set("X-Accel-Buffering", "no") // for nginx
	}
	_ = r.control.SetWriteDeadline(time.Now().Add(writeTimeout))
	if _, err := r.w.Write(part); err != nil {
		return err
	}
	r.sent += len(part)
	return r.control.Flush()
}

var encodeOptions = jsonv2.JoinOptions(json.DefaultOptionsV1(), jsontext.EscapeForHTML(false))

// encode returns v as JSON on one line, with its line break.
func encode[T any](v T) []byte {
	text, _ := jsonv2.Marshal(v, encodeOptions) // this package's types always encode
	return append(text, '\n')
}

// payload is bytes in JSON. Exactly one field is set.
type payload struct {
	Data   *string `json:"data,omitempty"`
	Base64 []byte  `json:"data_base64,omitempty"`
}

func newPayload(b []byte) payload {
	if utf8.Valid(b) {
		return payload{Data: new(string(b))}
	}
	return payload{Base64: b}
}
